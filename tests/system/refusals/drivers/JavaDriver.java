import static org.apache.zookeeper.CreateMode.PERSISTENT;
import static org.apache.zookeeper.ZooDefs.Ids.OPEN_ACL_UNSAFE;

import java.util.List;
import java.util.Scanner;
import java.util.concurrent.CompletableFuture;
import org.apache.zookeeper.KeeperException;
import org.apache.zookeeper.Op;
import org.apache.zookeeper.ZooKeeper;

/** The driver of ZooKeeper's Java client. `Library` in clients.py describes the protocol. */
public class JavaDriver {
    interface Executor {
        long execute(String op, String path, byte[] data) throws Exception;
    }

    public static void main(String[] args) throws Exception {
        var client = new ZooKeeper(args[0], 30_000, event -> {});
        serve((op, path, data) -> {
            var ops = List.of(Op.check("/", -1), Op.create(path, data, OPEN_ACL_UNSAFE, PERSISTENT), Op.check("/", -1));
            switch (op) {
                case "create" -> client.create(path, data, OPEN_ACL_UNSAFE, PERSISTENT);
                case "set" -> client.setData(path, data, -1);
                case "multi" -> client.multi(ops);
                case "async-multi" -> {
                    var result = new CompletableFuture<Integer>();
                    client.multi(ops, (code, ignored, context, results) -> result.complete(code), null);
                    return result.get();
                }
                case "size" -> { return client.getData(path, false, null).length; }
                case "session" -> { return client.getSessionId(); }
                default -> throw new IllegalArgumentException(op);
            }
            return 0;
        });
    }

    static void serve(Executor executor) throws Exception {
        var input = new Scanner(System.in);
        while (input.hasNext()) {
            try {
                System.out.println(executor.execute(input.next(), input.next(), new byte[input.nextInt()]));
            } catch (KeeperException error) {
                System.out.println(error.code().intValue());
            }
        }
    }
}
