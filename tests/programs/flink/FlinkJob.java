import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.stream.IntStream;
import org.apache.flink.api.common.serialization.SimpleStringEncoder;
import org.apache.flink.api.common.state.CheckpointListener;
import org.apache.flink.configuration.Configuration;
import org.apache.flink.connector.file.sink.FileSink;
import org.apache.flink.streaming.api.checkpoint.ListCheckpointed;
import org.apache.flink.streaming.api.environment.StreamExecutionEnvironment;
import org.apache.flink.streaming.api.functions.sink.filesystem.bucketassigners.BasePathBucketAssigner;
import org.apache.flink.streaming.api.functions.sink.filesystem.rollingpolicies.DefaultRollingPolicy;
import org.apache.flink.streaming.api.functions.source.SourceFunction;
import org.apache.hadoop.fs.Path;

/**
 * Runs a streaming job that fails after a checkpoint. To resume, Flink reads the checkpoint,
 * truncates its output to the length recorded there, and appends to it.
 */
@SuppressWarnings("deprecation")
public final class FlinkJob extends Case {
  private static final int ROWS = 100_000;

  public static void main(String[] arguments) {
    run(arguments, Map.of("exactly-once", FlinkJob::everyRowIsWrittenOnce));
  }

  private static void everyRowIsWrittenOnce() throws Exception {
    var fs = connect();
    String output = fs.getUri() + "/flink/output";
    var job = StreamExecutionEnvironment.createLocalEnvironment(1, Configuration.fromMap(Map.of(
        "execution.checkpointing.dir", fs.getUri() + "/flink/checkpoints",
        "execution.checkpointing.interval", "500ms",
        // Otherwise, state this small would be restored from the job manager's memory.
        "execution.checkpointing.data-inline-threshold", "0",
        // A second restart would hide an unplanned failure.
        "restart-strategy.type", "fixed-delay",
        "restart-strategy.fixed-delay.attempts", "1")));
    Duration never = Duration.ofDays(1);
    job.addSource(new Numbers()).sinkTo(
        FileSink.forRowFormat(new org.apache.flink.core.fs.Path(output), new SimpleStringEncoder<Integer>())
            .withBucketAssigner(new BasePathBucketAssigner<>())
            .withRollingPolicy(DefaultRollingPolicy.builder().withRolloverInterval(never).withInactivityInterval(never).build())
            .build());
    job.execute();

    List<Integer> rows = new ArrayList<>();
    for (var part : fs.globStatus(new Path(output, "part-*"))) {
      new String(read(fs, part.getPath())).lines().map(Integer::valueOf).forEach(rows::add);
    }
    check(rows.equals(IntStream.range(0, ROWS).boxed().toList()), "the " + rows.size() + " rows are not the expected ones");
    shell("grep -q cmd=truncate cluster/logs/*-audit.log");
  }

  public static final class Numbers implements SourceFunction<Integer>, ListCheckpointed<Integer>, CheckpointListener {
    private int next;
    private long firstCheckpointWithRows = Long.MAX_VALUE;
    private volatile boolean areRowsSaved;

    @Override
    public void run(SourceContext<Integer> context) throws Exception {
      if (next > 0) {
        emitUpTo(ROWS, context);
        return;
      }
      emitUpTo(ROWS / 3, context);
      await("a checkpoint", () -> areRowsSaved);
      // The lock keeps these rows out of any checkpoint.
      synchronized (context.getCheckpointLock()) {
        emitUpTo(ROWS * 2 / 3, context);
        shell("fail_over");
        throw new IllegalStateException("the planned failure");
      }
    }

    private void emitUpTo(int end, SourceContext<Integer> context) {
      synchronized (context.getCheckpointLock()) {
        while (next < end) {
          context.collect(next++);
        }
      }
    }

    @Override
    public List<Integer> snapshotState(long checkpoint, long time) {
      if (next > 0) {
        firstCheckpointWithRows = Math.min(firstCheckpointWithRows, checkpoint);
      }
      return List.of(next);
    }

    @Override
    public void notifyCheckpointComplete(long checkpoint) {
      areRowsSaved = checkpoint >= firstCheckpointWithRows;
    }

    @Override
    public void restoreState(List<Integer> state) {
      next = state.get(0);
    }

    @Override
    public void cancel() {}
  }
}
