import java.util.ArrayList;
import java.util.List;
import java.util.Queue;
import java.util.Scanner;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.Callable;
import java.util.concurrent.ConcurrentLinkedQueue;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.concurrent.atomic.AtomicLong;
import java.util.stream.Collectors;
import java.util.stream.Stream;
import org.apache.zookeeper.CreateMode;
import org.apache.zookeeper.ZooKeeper;

/** All clients of a test. Reads a command from each line, and prints a line of words. java_clients.py describes them. */
public class Clients {
    private static final int INTERVAL_MS = 150, TIMEOUT_MS = 30_000;
    private static final List<Session> sessions = new ArrayList<>();
    private static final Applications applications = new Applications();
    private static final List<Thread> threads = new ArrayList<>();
    private static final Queue<String> acknowledged = new ConcurrentLinkedQueue<>();
    private static final AtomicLong longestWrite = new AtomicLong(), longestRead = new AtomicLong();
    private static volatile boolean isStopping;

    interface Step {
        void run(int number) throws Exception;
    }

    interface Action {
        void run() throws Exception;
    }

    public static void main(String[] arguments) throws Exception {
        for (Scanner input = new Scanner(System.in); input.hasNextLine(); ) {
            Stream<?> reply = execute(input.nextLine().split(" "));
            System.out.println(reply.map(String::valueOf).collect(Collectors.joining(" ")));
        }
    }

    static Stream<?> execute(String... words) throws Exception {
        return switch (words[0]) {
            case "open" -> Stream.of(open(words[1], words[2], Integer.parseInt(words[3])));
            case "stop" -> stop();
            case "acknowledged" -> acknowledged.stream();
            case "disconnected" -> sessions.stream().filter(one -> one.wasDisconnected).map(one -> one.name);
            case "expired" -> sessions.stream().filter(one -> one.hasExpired).map(one -> one.name);
            case "burst" -> run(() -> burst(Integer.parseInt(words[1])));
            case "open-application" -> run(() -> applications.open(words[1]));
            case "restart-applications" -> run(applications::restart);
            case "forget-turns" -> run(applications::forgetTurns);
            case "stuck" -> applications.stuckRecipes(sessions.get(0), Integer.parseInt(words[1])).stream();
            case "suspended" -> Stream.of(applications.suspended.size());
            case "second-holders" -> Stream.of(applications.secondHolders);
            case "children" -> once(words[1], Clients::children).stream();
            case "time-write" -> time(words[1], client -> client.setData("/", null, -1));
            case "time-syncs" -> time(words[1], client -> syncAndRead(client, Integer.parseInt(words[2])));
            default -> throw new IllegalArgumentException(words[0]);
        };
    }

    private static Stream<?> run(Action action) throws Exception {
        action.run();
        return Stream.empty();
    }

    private static String open(String kind, String servers, int timeoutMs) throws Exception {
        Session session = new Session(kind + sessions.size(), servers, timeoutMs);
        session.create(session.name, CreateMode.EPHEMERAL);
        sessions.add(session);
        switch (kind) {
            case "writer" -> repeat(longestWrite, number -> {
                session.create(session.name + "-" + number, CreateMode.PERSISTENT);
                acknowledged.add(session.name + "-" + number);
            });
            case "reader" -> repeat(longestRead, number -> session.retry(client -> client.exists("/", false)));
            case "idle" -> { }
            default -> throw new IllegalArgumentException(kind);
        }
        return session.name;
    }

    private static void repeat(AtomicLong longest, Step step) {
        Thread thread = new Thread(() -> {
            try {
                for (int number = 0; !isStopping; number++) {
                    long began = System.nanoTime();
                    step.run(number);
                    longest.accumulateAndGet(System.nanoTime() - began, Math::max);
                    Thread.sleep(INTERVAL_MS);
                }
            } catch (Exception error) {
                error.printStackTrace();
                System.exit(1);
            }
        });
        thread.setDaemon(true);
        thread.start();
        threads.add(thread);
    }

    private static void burst(int count) throws Exception {
        ZooKeeper client = sessions.get(0).client();
        for (int write = 0; write < count; write++) client.setData("/", null, -1, (code, path, context, stat) -> { }, null);
    }

    private static Stream<Double> stop() throws Exception {
        // A client learns that its session has expired only when it reaches a server.
        for (Session session : sessions) session.retry(client -> client.exists("/", false));
        isStopping = true;
        for (Thread thread : threads) thread.join();
        return Stream.of(longestWrite.get() / 1e9, longestRead.get() / 1e9);
    }

    private static <T> T once(String server, Session.Request<T> request) throws Exception {
        try (Session session = new Session("probe", server, TIMEOUT_MS)) {
            return session.retry(request);
        }
    }

    private static List<String> children(ZooKeeper client) throws Exception {
        client.sync("/");
        return client.getChildren("/", false);
    }

    private static Object syncAndRead(ZooKeeper client, int pairs) throws Exception {
        BlockingQueue<Integer> codes = new LinkedBlockingQueue<>();
        for (int pair = 0; pair < pairs; pair++) {
            client.sync("/", (code, path, context) -> codes.add(code), null);
            client.getData("/", false, (code, path, context, data, stat) -> codes.add(code), null);
        }
        for (int reply = 0; reply < 2 * pairs; reply++) {
            int code = codes.take();
            if (code != 0) throw new IllegalStateException("a request ended with the error " + code);
        }
        return null;
    }

    private static Stream<Double> time(String server, Session.Request<?> request) throws Exception {
        return once(server, client -> Stream.of(medianMs(() -> request.send(client))));
    }

    /** Repeats the action for six seconds. The first half of the repetitions only warms up the JVMs. */
    private static double medianMs(Callable<?> action) throws Exception {
        List<Long> times = new ArrayList<>();
        for (long end = System.nanoTime() + 6_000_000_000L; System.nanoTime() < end; Thread.sleep(5)) {
            long began = System.nanoTime();
            action.call();
            times.add(System.nanoTime() - began);
        }
        List<Long> warm = times.stream().skip(times.size() / 2).sorted().toList();
        return warm.get(warm.size() / 2) / 1e6;
    }
}
