import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.io.PrintStream;
import java.util.ArrayList;
import java.util.List;
import java.util.concurrent.Callable;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.concurrent.Future;
import java.util.concurrent.atomic.AtomicInteger;
import org.apache.hadoop.util.NativeCodeLoader;

/**
 * A program that runs workloads for `hadal-bench hdfs`. It stays alive between workloads to keep the JVM warm.
 *
 * <p>It prints "ready", then reads lines of the form "OPERATION THREADS COUNT BYTES" and prints each workload's duration
 * in seconds. It exits on the first failure.
 */
abstract class Program {
  /** One line of input. */
  record Workload(String operation, int threads, int count, long bytes) {}

  /** One of the `count` operations of a workload. */
  interface Step {
    void run(int thread, int index) throws Exception;
  }

  /** Runs a workload and returns the measured time in seconds. */
  abstract double run(Workload workload) throws Exception;

  static void serve(Callable<Program> start) {
    PrintStream results = System.out;
    System.setOut(System.err);
    try {
      if (!NativeCodeLoader.isNativeCodeLoaded()) {
        throw new IllegalStateException("cannot load Hadoop's native library");
      }
      Program program = start.call();
      results.println("ready");
      BufferedReader input = new BufferedReader(new InputStreamReader(System.in));
      for (String line = input.readLine(); line != null; line = input.readLine()) {
        String[] words = line.split(" ");
        int threads = Integer.parseInt(words[1]), count = Integer.parseInt(words[2]);
        results.println(program.run(new Workload(words[0], threads, count, Long.parseLong(words[3]))));
      }
    } catch (Throwable failure) {
      failure.printStackTrace();
    }
    Runtime.getRuntime().halt(1);
  }

  static double seconds(Callable<?> work) throws Exception {
    long start = System.nanoTime();
    work.call();
    return (System.nanoTime() - start) / 1e9;
  }

  /** Distributes the workload's steps across its threads, and returns the elapsed time in seconds. */
  static double inParallel(Workload workload, Step step) throws Exception {
    AtomicInteger taken = new AtomicInteger();
    List<Callable<Void>> workers = new ArrayList<>();
    while (workers.size() < workload.threads()) {
      int thread = workers.size();
      workers.add(() -> {
        for (int index = taken.getAndIncrement(); index < workload.count(); index = taken.getAndIncrement()) {
          step.run(thread, index);
        }
        return null;
      });
    }
    ExecutorService pool = Executors.newFixedThreadPool(workload.threads());
    try {
      return seconds(() -> {
        for (Future<Void> worker : pool.invokeAll(workers)) {
          worker.get();
        }
        return null;
      });
    } finally {
      pool.shutdown();
    }
  }
}
