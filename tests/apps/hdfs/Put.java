import java.io.File;
import org.apache.hadoop.conf.Configuration;
import org.apache.hadoop.fs.FSDataInputStream;
import org.apache.hadoop.fs.FSDataOutputStream;
import org.apache.hadoop.fs.FileSystem;
import org.apache.hadoop.fs.Path;

/** Put STOP_FILE: writes a small file every 200 ms until the local file STOP_FILE exists, then checks them all. */
public class Put {
    public static void main(String[] args) throws Exception {
        Configuration c = new Configuration();
        c.addResource("hdfs-site.xml");
        FileSystem fs = FileSystem.get(c);
        int n = 0;
        while (!new File(args[0]).exists()) {
            while (true) {
                try (FSDataOutputStream out = fs.create(new Path("/d/" + n), true)) {
                    out.writeUTF("file " + n);
                } catch (Exception e) {
                    System.out.println("retrying " + n + ": " + String.valueOf(e.getMessage()).split("\n")[0]);
                    Thread.sleep(500);
                    continue;
                }
                break;
            }
            System.out.println("put " + n++);
            Thread.sleep(200);
        }
        for (int i = 0; i < n; i++)
            try (FSDataInputStream in = fs.open(new Path("/d/" + i))) {
                if (!in.readUTF().equals("file " + i)) throw new Exception("file " + i);
            }
        System.out.println("checked " + n + " files, " + fs.listStatus(new Path("/d")).length + " listed");
    }
}
