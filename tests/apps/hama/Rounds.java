import java.io.IOException;
import org.apache.hadoop.fs.Path;
import org.apache.hadoop.io.LongWritable;
import org.apache.hadoop.io.NullWritable;
import org.apache.hadoop.io.Text;
import org.apache.hama.HamaConfiguration;
import org.apache.hama.bsp.BSP;
import org.apache.hama.bsp.BSPJob;
import org.apache.hama.bsp.BSPPeer;
import org.apache.hama.bsp.NullInputFormat;
import org.apache.hama.bsp.TextOutputFormat;
import org.apache.hama.bsp.sync.SyncException;

/**
 * Rounds OUTPUT TASKS SUPERSTEPS: each task sends the number of the superstep to all tasks.
 * After the barrier, each must have exactly TASKS messages with that number.
 */
public class Rounds extends BSP<NullWritable, NullWritable, Text, LongWritable, LongWritable> {
    @Override
    public void bsp(BSPPeer<NullWritable, NullWritable, Text, LongWritable, LongWritable> peer)
            throws IOException, SyncException, InterruptedException {
        int steps = peer.getConfiguration().getInt("rounds.steps", 10);
        long sum = 0;
        for (int s = 1; s <= steps; s++) {
            for (String other : peer.getAllPeerNames()) {
                peer.send(other, new LongWritable(s));
            }
            peer.sync();
            int n = 0;
            for (LongWritable m; (m = peer.getCurrentMessage()) != null; n++) {
                if (m.get() != s) {
                    throw new IOException("superstep " + s + " got a message of " + m);
                }
                sum += m.get();
            }
            if (n != peer.getNumPeers()) {
                throw new IOException("superstep " + s + ": " + n + " messages of " + peer.getNumPeers());
            }
        }
        peer.write(new Text(peer.getPeerName()), new LongWritable(sum));
    }

    public static void main(String[] args) throws Exception {
        HamaConfiguration c = new HamaConfiguration();
        c.set("rounds.steps", args[2]);
        BSPJob job = new BSPJob(c, Rounds.class);
        job.setJobName("rounds");
        job.setBspClass(Rounds.class);
        job.setJar(System.getProperty("rounds.jar"));
        job.setInputFormat(NullInputFormat.class);
        job.setOutputKeyClass(Text.class);
        job.setOutputValueClass(LongWritable.class);
        job.setOutputFormat(TextOutputFormat.class);
        job.setOutputPath(new Path(args[0]));
        job.setNumBspTask(Integer.parseInt(args[1]));
        System.exit(job.waitForCompletion(true) ? 0 : 1);
    }
}
