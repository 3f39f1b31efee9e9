import java.nio.file.Files;
import java.nio.file.Path;
import org.apache.zookeeper.server.quorum.QuorumPeerMain;

/** Runs a sole voter in the given directory, and clients, so that the JVM can archive their classes. */
public class WarmUp {
    public static void main(String[] arguments) throws Exception {
        Path directory = Files.createDirectories(Path.of(arguments[0]));
        Files.writeString(directory.resolve("myid"), "1");
        Path config = Files.writeString(directory.resolve("zoo.cfg"), String.join("\n",
                "dataDir=" + directory, "initLimit=10", "syncLimit=5", "standaloneEnabled=false",
                "admin.enableServer=false", "server.1=127.0.0.1:2888:3888;2181"));
        new Thread(() -> QuorumPeerMain.main(new String[] {config.toString()})).start();
        Clients.execute("children", "127.0.0.1:2181");
        Clients.execute("open", "idle", "127.0.0.1:2181", "30000");
        Clients.execute("open-application", "127.0.0.1:2181");
        Clients.execute("stuck", "30");
        System.exit(0);
    }
}
