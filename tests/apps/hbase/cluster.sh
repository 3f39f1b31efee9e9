#!/bin/bash
# Starts HBase, for its own script and for Sqoop's. Source it after lib.sh.

HBASE_CLASSES="$RUN/classes:$SYSTEMS_HOME/lib/hbase/jars/*"

# hbase_configure DIRECTORY MASTER_PORT REGION_SERVER_PORT
hbase_configure() {
  mkdir -p "$1"
  hadoop_xml >"$1/hbase-site.xml" <<END
hbase.cluster.distributed true
hbase.rootdir file://$RUN/hbase
hbase.tmp.dir $RUN/$1/tmp
fs.defaultFS file:///
hbase.zookeeper.quorum $ZK_HOSTS
zookeeper.session.timeout 10000
hbase.unsafe.stream.capability.enforce false
hbase.wal.provider filesystem
hbase.master.hostname localhost
hbase.regionserver.hostname localhost
hbase.master.ipc.address 127.0.0.1
hbase.regionserver.ipc.address 127.0.0.1
hbase.master.port $2
hbase.master.info.port -1
hbase.regionserver.port $3
hbase.regionserver.info.port -1
hbase.regionserver.handler.count 5
hbase.client.retries.number 12
hbase.rpc.timeout 20000
hbase.client.operation.timeout 90000
END
}

# hbase_server DIRECTORY CLASS
hbase_server() { start "$1" "${JAVA[@]}" -Xmx512m -cp "$RUN/$1:$HBASE_CLASSES" "org.apache.hadoop.hbase.$2" start; }

# hbase_start N: starts master N and region server N.
hbase_start() {
  hbase_configure "master$1" "2570$1" 0
  hbase_configure "region$1" 0 "2571$1"
  hbase_server "master$1" master.HMaster
  hbase_server "region$1" regionserver.HRegionServer
}

# hbase_await_master N: waits until master N is the active one.
hbase_await_master() {
  poll 180 grep 'Master has completed initialization' "master$1.log" || fail "master $1 does not become active" "master$1.log"
}

# table NAME COMMAND...: runs Table.java.
table() { timeout 120 "${JAVA[@]}" -cp "$RUN/client:$HBASE_CLASSES" Table "$@" 2>table.log; }

compile hbase
hbase_configure client 0 0
