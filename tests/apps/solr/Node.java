import java.util.Properties;
import org.apache.solr.embedded.JettyConfig;
import org.apache.solr.embedded.JettySolrRunner;

/** Node HOME PORT: one Solr node, which finds its ensemble by the property zkHost. */
public class Node {
    public static void main(String[] args) throws Exception {
        Properties p = new Properties();
        p.setProperty("hostPort", args[1]);
        JettySolrRunner node = new JettySolrRunner(args[0], p, JettyConfig.builder().setContext("/solr").setPort(Integer.parseInt(args[1]))
                .stopAtShutdown(true).useOnlyHttp1(true).build());
        node.start();
        System.out.println("node at " + node.getBaseUrl());
        Thread.currentThread().join();
    }
}
