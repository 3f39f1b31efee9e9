import java.io.FileWriter;
import org.apache.flink.api.common.functions.OpenContext;
import org.apache.flink.api.common.state.ListState;
import org.apache.flink.api.common.state.ListStateDescriptor;
import org.apache.flink.configuration.Configuration;
import org.apache.flink.configuration.GlobalConfiguration;
import org.apache.flink.runtime.state.FunctionInitializationContext;
import org.apache.flink.runtime.state.FunctionSnapshotContext;
import org.apache.flink.streaming.api.checkpoint.CheckpointedFunction;
import org.apache.flink.streaming.api.environment.StreamExecutionEnvironment;
import org.apache.flink.streaming.api.functions.sink.v2.DiscardingSink;
import org.apache.flink.streaming.api.functions.ProcessFunction;
import org.apache.flink.util.Collector;

/** Job CONFIG_DIR FILE: appends 50 consecutive numbers a second to a file. The counter is restored from checkpoints. */
public class Job {
    public static class Count extends ProcessFunction<Long, Long> implements CheckpointedFunction {
        final String out;
        transient ListState<Long> state;
        long n;

        Count(String out) { this.out = out; }

        @Override public void processElement(Long v, Context c, Collector<Long> to) throws Exception {
            n++;
            try (FileWriter w = new FileWriter(out, true)) { w.write(n + " x\n"); }
            Thread.sleep(20);
        }

        @Override public void snapshotState(FunctionSnapshotContext c) throws Exception { state.update(java.util.List.of(n)); }

        @Override public void initializeState(FunctionInitializationContext c) throws Exception {
            state = c.getOperatorStateStore().getListState(new ListStateDescriptor<>("n", Long.class));
            for (long v : state.get()) n = v;
            try (FileWriter w = new FileWriter(out, true)) { w.write(n + " restored " + n + "\n"); }
        }
    }

    public static void main(String[] args) throws Exception {
        Configuration c = GlobalConfiguration.loadConfiguration(args[0]);
        c.setString("execution.target", "remote");
        c.setString("execution.attached", "false");
        StreamExecutionEnvironment e = new StreamExecutionEnvironment(c);
        e.setParallelism(1);
        e.fromSequence(1, Long.MAX_VALUE / 2).process(new Count(args[1])).sinkTo(new DiscardingSink<>());
        System.out.println("job " + e.executeAsync("count").getJobID());
    }
}
