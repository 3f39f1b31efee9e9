# Three members, for clients at localhost:2181, 2182 and 2183:  docker compose -f manifests/compose.yaml up --wait
x-member: &member
  image: quorate:0.7.0
  restart: unless-stopped
x-servers: &servers
  ZOO_SERVERS: server.1=zk1:2888:3888;2181 server.2=zk2:2888:3888;2181 server.3=zk3:2888:3888;2181
  ZOO_DATA_DIR: /data

services:
  zk1:
    <<: *member
    environment: {<<: *servers, ZOO_MY_ID: 1}
    ports: ["127.0.0.1:2181:2181"]
    volumes: ["zk1:/data"]
  zk2:
    <<: *member
    environment: {<<: *servers, ZOO_MY_ID: 2}
    ports: ["127.0.0.1:2182:2181"]
    volumes: ["zk2:/data"]
  zk3:
    <<: *member
    environment: {<<: *servers, ZOO_MY_ID: 3}
    ports: ["127.0.0.1:2183:2181"]
    volumes: ["zk3:/data"]

volumes: {zk1: {}, zk2: {}, zk3: {}}
