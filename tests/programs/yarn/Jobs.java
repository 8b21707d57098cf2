import java.io.File;
import java.io.IOException;
import java.nio.charset.StandardCharsets;
import java.nio.file.Files;
import java.util.Arrays;
import java.util.List;
import java.util.Map;
import java.util.Random;
import java.util.TreeMap;
import java.util.concurrent.Future;
import org.apache.hadoop.conf.Configuration;
import org.apache.hadoop.fs.FileSystem;
import org.apache.hadoop.fs.Path;
import org.apache.hadoop.io.IntWritable;
import org.apache.hadoop.io.Text;
import org.apache.hadoop.mapreduce.Job;
import org.apache.hadoop.mapreduce.JobCounter;
import org.apache.hadoop.mapreduce.TaskAttemptContext;
import org.apache.hadoop.mapreduce.lib.input.FileInputFormat;
import org.apache.hadoop.mapreduce.lib.map.TokenCounterMapper;
import org.apache.hadoop.mapreduce.lib.output.FileOutputFormat;
import org.apache.hadoop.mapreduce.lib.reduce.IntSumReducer;
import org.apache.hadoop.tools.DistCp;
import org.apache.hadoop.util.ToolRunner;

/** Runs word count and distcp on YARN, and kills the active NameNode while their tasks run. */
public final class Jobs extends Case {
  /** A task that reaches this word waits until the active NameNode is dead. */
  private static final String MIDPOINT = "word5000";

  /** The local directory that this program and the tasks use to signal each other. */
  private static final String SIGNALS = "jobs.signals";

  public static void main(String[] arguments) {
    run(arguments, Map.of("wordcount", Jobs::wordCount, "distcp", Jobs::distcp));
  }

  public static final class Tokenize extends TokenCounterMapper {
    @Override
    public void map(Object key, Text line, Context context) throws IOException, InterruptedException {
      pauseAtMidpoint(line, "map", context);
      super.map(key, line, context);
    }
  }

  public static final class Sum extends IntSumReducer<Text> {
    @Override
    public void reduce(Text word, Iterable<IntWritable> counts, Context context)
        throws IOException, InterruptedException {
      pauseAtMidpoint(word, "reduce", context);
      super.reduce(word, counts, context);
    }
  }

  private static void pauseAtMidpoint(Text text, String phase, TaskAttemptContext context)
      throws IOException, InterruptedException {
    if (text.toString().equals(MIDPOINT)) {
      String signals = context.getConfiguration().get(SIGNALS);
      new File(signals, phase + ".reached").createNewFile();
      while (!new File(signals, phase + ".resume").exists()) {
        Thread.sleep(20);
      }
    }
  }

  private static void wordCount() throws Exception {
    FileSystem fs = connect();
    Path input = new Path("/wordcount/input");
    Path output = new Path("/wordcount/output");
    Map<String, Integer> counts = new TreeMap<>();
    Random random = new Random(1);
    try (var out = fs.create(input)) {
      for (int line = 0; line < 100_000; line++) {
        List<String> words = line == 50_000
            ? List.of(MIDPOINT)
            : random.ints(3, 0, 10_000).mapToObj(number -> "word" + number).toList();
        words.forEach(word -> counts.merge(word, 1, Integer::sum));
        out.writeBytes(String.join(" ", words) + "\n");
      }
    }

    File signals = Files.createTempDirectory("signals").toFile();
    Job job = Job.getInstance(new Configuration(), "word count");
    job.getConfiguration().set(SIGNALS, signals.toString());
    job.setJarByClass(Jobs.class);
    job.setMapperClass(Tokenize.class);
    job.setReducerClass(Sum.class);
    job.setOutputKeyClass(Text.class);
    job.setOutputValueClass(IntWritable.class);
    FileInputFormat.addInputPath(job, input);
    FileOutputFormat.setOutputPath(job, output);
    Future<Boolean> succeeded = inBackground(() -> job.waitForCompletion(true));
    for (String phase : List.of("map", "reduce")) {
      await("the " + phase + " task", () -> new File(signals, phase + ".reached").exists() || ended(succeeded));
      // Without a history server, the counters exist only while the job runs.
      checkEquals(1L, job.getCounters().findCounter(JobCounter.DATA_LOCAL_MAPS).getValue(), "data-local maps");
      String killed = shell("kill_active");
      new File(signals, phase + ".resume").createNewFile();
      shell("active && dev start " + killed);
    }
    check(succeeded.get(), "word count failed");

    StringBuilder expected = new StringBuilder();
    counts.forEach((word, count) -> expected.append(word + "\t" + count + "\n"));
    String found = new String(read(fs, new Path(output, "part-r-00000")), StandardCharsets.UTF_8);
    check(found.contentEquals(expected), "the counts are wrong");
    check(fs.exists(new Path(output, "_SUCCESS")), "the job was not committed");
  }

  private static void distcp() throws Exception {
    FileSystem fs = connect();
    Map<String, Integer> lengths = Map.of("large", 20 * MIB + 1, "a/b/small", 100, "a/empty", 0);
    for (var file : lengths.entrySet()) {
      write(fs, new Path("/distcp/from", file.getKey()), file.getValue());
    }

    // At 1 MB/s, the large file stays open for 20 s and needs a new block every second.
    String[] arguments = {"-update", "-pbc", "-bandwidth", "1", "/distcp/from", "/distcp/to"};
    Configuration conf = new Configuration();
    Future<Integer> exitCode = inBackground(() -> ToolRunner.run(conf, new DistCp(conf, null), arguments));
    Path partial = new Path("/distcp/to/.distcp.tmp.*");
    await("a partial copy", () ->
        Arrays.stream(fs.globStatus(partial)).anyMatch(file -> file.getLen() >= MIB) || ended(exitCode));
    shell("fail_over");
    check(!fs.exists(new Path("/distcp/to/large")), "the copy was complete before the failover");
    checkEquals(0, exitCode.get(), "distcp exit code");

    for (var file : lengths.entrySet()) {
      Path copy = new Path("/distcp/to", file.getKey());
      checkContent(fs, copy, file.getValue());
      checkEquals(fs.getFileChecksum(new Path("/distcp/from", file.getKey())), fs.getFileChecksum(copy), "checksum");
    }
    checkEquals((long) lengths.size(), fs.getContentSummary(new Path("/distcp/to")).getFileCount(), "files");
  }

  /** Throws if the job has already finished, since it should still be running. Otherwise returns false. */
  private static boolean ended(Future<?> job) throws Exception {
    if (job.isDone()) {
      throw new AssertionError("the job finished before the failover, with result " + job.get());
    }
    return false;
  }
}
