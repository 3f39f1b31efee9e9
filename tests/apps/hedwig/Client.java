import com.google.protobuf.ByteString;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.concurrent.TimeUnit;
import org.apache.hedwig.client.HedwigClient;
import org.apache.hedwig.client.conf.ClientConfiguration;
import org.apache.hedwig.exceptions.PubSubException.ServiceDownException;
import org.apache.hedwig.protocol.PubSubProtocol.Message;
import org.apache.hedwig.protocol.PubSubProtocol.SubscribeRequest.CreateOrAttach;
import org.apache.hedwig.util.HedwigSocketAddress;

/** Client HOST:PORT subscribe | publish FIRST LAST | receive FIRST LAST: uses one topic with one subscriber. */
public class Client {
    private static final ByteString TOPIC = ByteString.copyFromUtf8("t");
    private static final ByteString SUBSCRIBER = ByteString.copyFromUtf8("s");

    private interface Request {
        void send() throws Exception;
    }

    public static void main(String[] args) {
        HedwigClient client = new HedwigClient(new ClientConfiguration() {
            @Override
            protected HedwigSocketAddress getDefaultServerHedwigSocketAddress() {
                return new HedwigSocketAddress(args[0]);
            }
        });

        // The client's threads would keep the process alive.
        try {
            switch (args[1]) {
                case "subscribe" -> client.getSubscriber().subscribe(TOPIC, SUBSCRIBER, CreateOrAttach.CREATE);
                case "publish" -> publish(client, Integer.parseInt(args[2]), Integer.parseInt(args[3]));
                default -> receive(client, Integer.parseInt(args[2]), Integer.parseInt(args[3]));
            }
            System.exit(0);
        } catch (Exception e) {
            System.err.println(e);
            System.exit(1);
        }
    }

    private static void publish(HedwigClient client, int first, int last) throws Exception {
        for (int i = first; i <= last; i++) {
            Message message = Message.newBuilder().setBody(ByteString.copyFromUtf8("m" + i)).build();
            retry(() -> client.getPublisher().publish(TOPIC, message));
        }
    }

    /** Checks that exactly these messages arrive, in order. */
    private static void receive(HedwigClient client, int first, int last) throws Exception {
        BlockingQueue<String> received = new LinkedBlockingQueue<>();
        retry(() -> client.getSubscriber().subscribe(TOPIC, SUBSCRIBER, CreateOrAttach.ATTACH));
        client.getSubscriber().startDelivery(TOPIC, SUBSCRIBER, (topic, subscriber, message, done, context) -> {
            received.add(message.getBody().toStringUtf8());
            done.operationFinished(context, null);
        });

        for (int i = first; i <= last; i++) {
            String body = received.poll(60, TimeUnit.SECONDS);
            if (!("m" + i).equals(body)) {
                throw new IllegalStateException("expected m" + i + ", got " + body);
            }
        }
        String extra = received.poll(2, TimeUnit.SECONDS);
        if (extra != null) {
            throw new IllegalStateException("unexpected message " + extra);
        }
    }

    /** Repeats a request for 20 s. A hub refuses all requests while it is disconnected from the ensemble. */
    private static void retry(Request request) throws Exception {
        for (int attempt = 1;; attempt++) {
            try {
                request.send();
                return;
            } catch (ServiceDownException e) {
                if (attempt == 100) {
                    throw e;
                }
                Thread.sleep(200);
            }
        }
    }
}
