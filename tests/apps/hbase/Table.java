import java.util.ArrayList;
import java.util.List;
import org.apache.hadoop.hbase.HBaseConfiguration;
import org.apache.hadoop.hbase.TableName;
import org.apache.hadoop.hbase.client.Admin;
import org.apache.hadoop.hbase.client.ColumnFamilyDescriptorBuilder;
import org.apache.hadoop.hbase.client.Connection;
import org.apache.hadoop.hbase.client.ConnectionFactory;
import org.apache.hadoop.hbase.client.Get;
import org.apache.hadoop.hbase.client.Put;
import org.apache.hadoop.hbase.client.Result;
import org.apache.hadoop.hbase.client.ResultScanner;
import org.apache.hadoop.hbase.client.Scan;
import org.apache.hadoop.hbase.client.TableDescriptorBuilder;
import org.apache.hadoop.hbase.util.Bytes;

/** Table NAME create|put N|check N|dump|status, with the hbase-site.xml of the class path. */
public class Table {
    public static void main(String[] args) throws Exception {
        TableName name = TableName.valueOf(args[0]);
        byte[] f = Bytes.toBytes("f");
        byte[] q = Bytes.toBytes("q");
        try (Connection c = ConnectionFactory.createConnection(HBaseConfiguration.create()); Admin admin = c.getAdmin();
                org.apache.hadoop.hbase.client.Table t = c.getTable(name)) {
            switch (args[1]) {
                case "create" -> admin.createTable(TableDescriptorBuilder.newBuilder(name)
                        .setColumnFamily(ColumnFamilyDescriptorBuilder.of(f)).build(),
                        new byte[][] {Bytes.toBytes("r0300"), Bytes.toBytes("r0600")});
                case "put" -> {
                    List<Put> puts = new ArrayList<>();
                    for (int i = 0; i < Integer.parseInt(args[2]); i++) {
                        puts.add(new Put(Bytes.toBytes(String.format("r%04d", i))).addColumn(f, q, Bytes.toBytes("v" + i)));
                    }
                    t.put(puts);
                    admin.flush(name);
                }
                case "check" -> {
                    int n = Integer.parseInt(args[2]);
                    Result one = t.get(new Get(Bytes.toBytes(String.format("r%04d", n / 2))));
                    if (!("v" + n / 2).equals(Bytes.toString(one.getValue(f, q)))) {
                        throw new IllegalStateException("get: " + one);
                    }
                    int got = 0;
                    try (ResultScanner s = t.getScanner(new Scan())) {
                        for (Result r : s) {
                            if (!("v" + got).equals(Bytes.toString(r.getValue(f, q)))) {
                                throw new IllegalStateException("scan, row " + got + ": " + r);
                            }
                            got++;
                        }
                    }
                    if (got != n) {
                        throw new IllegalStateException("scan: " + got + " rows");
                    }
                    System.out.println("check ok, " + got + " rows");
                }
                case "dump" -> {
                    try (ResultScanner s = t.getScanner(new Scan())) {
                        for (Result r : s) {
                            StringBuilder b = new StringBuilder("row " + Bytes.toString(r.getRow()));
                            r.listCells().forEach(x -> b.append(' ')
                                    .append(Bytes.toString(x.getQualifierArray(), x.getQualifierOffset(), x.getQualifierLength())).append('=')
                                    .append(Bytes.toString(x.getValueArray(), x.getValueOffset(), x.getValueLength())));
                            System.out.println(b);
                        }
                    }
                }
                default -> System.out.println("master " + admin.getClusterMetrics().getMasterName() + " servers "
                        + admin.getClusterMetrics().getLiveServerMetrics().keySet());
            }
        }
    }
}
