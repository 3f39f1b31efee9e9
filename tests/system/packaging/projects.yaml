# Compose projects in the manner of those that people run with the three images of ZooKeeper. Only the image differs.
#
# x-test has what the test needs beyond Compose:
#   port       the client port, if it is not 2181
#   login      user and password, without which a client must be refused
#   files      the contents of bind mounts
#   apache     Apache ZooKeeper has written these volumes, as this user: [DATA, LOG, USER]
#   refusal    the server must exit with this text
#   kafka      a broker runs on the server
name: bare
services:
  zookeeper: {image: "quorate:0.7.0"}
---
name: library-standalone
services:
  zookeeper:
    image: quorate:0.7.0
    environment: {ZOO_MY_ID: 1, ZOO_4LW_COMMANDS_WHITELIST: "mntr,conf,ruok", ZOO_CFG_EXTRA: "snapCount=500 preAllocSize=1024"}
    volumes: ["data:/data", "log:/datalog"]
    healthcheck: {test: [CMD, zkServer.sh, status]}
---
name: library-ensemble-on-any-address
services:
  zoo1:
    image: quorate:0.7.0
    environment: {ZOO_MY_ID: 1, ZOO_SERVERS: "server.1=0.0.0.0:2888:3888;2181 server.2=zoo2:2888:3888;2181 server.3=zoo3:2888:3888;2181"}
  zoo2:
    image: quorate:0.7.0
    environment: {ZOO_MY_ID: 2, ZOO_SERVERS: "server.1=zoo1:2888:3888;2181 server.2=0.0.0.0:2888:3888;2181 server.3=zoo3:2888:3888;2181"}
  zoo3:
    image: quorate:0.7.0
    environment: {ZOO_MY_ID: 3, ZOO_SERVERS: "server.1=zoo1:2888:3888;2181 server.2=zoo2:2888:3888;2181 server.3=0.0.0.0:2888:3888;2181"}
---
name: library-mounted-configuration
services:
  zookeeper:
    image: quorate:0.7.0
    command: [zkServer.sh, start-foreground]
    user: "12345"
    environment: {JVMFLAGS: "-Xmx512m -Djute.maxbuffer=0x400000"}
    volumes: ["./zoo.cfg:/conf/zoo.cfg", "data:/data"]
x-test:
  port: 2182
  files: {./zoo.cfg: "dataDir=/data\nclientPort=2182\n"}
---
name: library-data
services:
  zookeeper: {image: "quorate:0.7.0", user: "1000", volumes: ["data:/data", "log:/datalog"]}
x-test: {apache: [data, log, 1000]}
---
name: library-data-of-another-user
services:
  zookeeper: {image: "quorate:0.7.0", volumes: ["data:/data", "log:/datalog"]}
x-test: {apache: [data, log, 1000], refusal: "--user 1000"}
---
name: bitnami-data
services:
  zookeeper:
    image: quorate:0.7.0
    user: "1001"
    environment: {ALLOW_ANONYMOUS_LOGIN: "yes"}
    volumes: ["data:/bitnami"]
x-test: {apache: [data/zookeeper/data, data/zookeeper/data, 1001]}
---
name: bitnami-ensemble
x-member: &member
  ALLOW_ANONYMOUS_LOGIN: "yes"
  ZOO_SERVERS: zk1:2888:3888,zk2:2888:3888,zk3:2888:3888
services:
  zk1: {image: "quorate:0.7.0", environment: {<<: *member, ZOO_SERVER_ID: 1}, volumes: ["zk1:/bitnami/zookeeper"]}
  zk2: {image: "quorate:0.7.0", environment: {<<: *member, ZOO_SERVER_ID: 2}, volumes: ["zk2:/bitnami/zookeeper"]}
  zk3: {image: "quorate:0.7.0", environment: {<<: *member, ZOO_SERVER_ID: 3}, volumes: ["zk3:/bitnami/zookeeper"]}
---
name: bitnami-users
services:
  zookeeper:
    image: quorate:0.7.0
    environment:
      ZOO_ENABLE_AUTH: "yes"
      ZOO_SERVER_USERS: kafka
      ZOO_SERVER_PASSWORDS: secret
      ZOO_CLIENT_USER: kafka
      ZOO_CLIENT_PASSWORD: secret
x-test: {login: [kafka, secret]}
---
name: confluent-kafka
services:
  zookeeper:
    image: quorate:0.7.0-shell
    environment: {ZOOKEEPER_CLIENT_PORT: 32181, ZOOKEEPER_TICK_TIME: 2000}
    healthcheck: {test: "echo srvr | nc localhost 32181 || exit 1"}
x-test: {port: 32181, kafka: true}
---
name: confluent-data
services:
  zookeeper:
    image: quorate:0.7.0-shell
    user: "1000"
    environment: {ZOOKEEPER_CLIENT_PORT: 2181, KAFKA_OPTS: "-Dzookeeper.4lw.commands.whitelist=ruok"}
    volumes: ["data:/var/lib/zookeeper/data", "log:/var/lib/zookeeper/log"]
    healthcheck: {test: [CMD-SHELL, "echo ruok | nc -w 2 127.0.0.1 2181 | grep imok"]}
x-test: {apache: [data, log, 1000]}
---
name: confluent-ensemble
x-member: &member
  ZOOKEEPER_CLIENT_PORT: 2181
  ZOOKEEPER_INIT_LIMIT: 5
  ZOOKEEPER_SYNC_LIMIT: 2
  ZOOKEEPER_SERVERS: zk1:2888:3888;zk2:2888:3888;zk3:2888:3888
services:
  zk1: {image: "quorate:0.7.0", environment: {<<: *member, ZOOKEEPER_SERVER_ID: 1}}
  zk2: {image: "quorate:0.7.0", environment: {<<: *member, ZOOKEEPER_SERVER_ID: 2}}
  zk3: {image: "quorate:0.7.0", environment: {<<: *member, ZOOKEEPER_SERVER_ID: 3}}
---
name: confluent-users
services:
  zookeeper:
    image: quorate:0.7.0
    environment:
      ZOOKEEPER_CLIENT_PORT: 2181
      KAFKA_OPTS: >-
        -Djava.security.auth.login.config=/etc/kafka/jaas.conf
        -Dzookeeper.authProvider.1=org.apache.zookeeper.server.auth.SASLAuthenticationProvider
        -Dzookeeper.sessionRequireClientSASLAuth=true
    volumes: ["./jaas.conf:/etc/kafka/jaas.conf"]
x-test:
  login: [kafka, secret]
  files: {./jaas.conf: 'Server { org.apache.zookeeper.server.auth.DigestLoginModule required user_kafka="secret"; };'}
---
name: unknown-security-variable
services:
  zookeeper: {image: "quorate:0.7.0", environment: {ZOOKEEPER_REQUIRE_AUTH: "true"}}
x-test: {refusal: ZOOKEEPER_REQUIRE_AUTH}
