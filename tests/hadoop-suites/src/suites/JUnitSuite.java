package suites;

import org.apache.hadoop.metrics2.lib.DefaultMetricsSystem;
import org.apache.hadoop.util.ExitUtil;
import org.junit.platform.engine.FilterResult;
import org.junit.platform.engine.TestExecutionResult;
import org.junit.platform.engine.TestSource;
import org.junit.platform.engine.UniqueId;
import org.junit.platform.engine.discovery.DiscoverySelectors;
import org.junit.platform.engine.support.descriptor.MethodSource;
import org.junit.platform.launcher.PostDiscoveryFilter;
import org.junit.platform.launcher.TestExecutionListener;
import org.junit.platform.launcher.TestIdentifier;
import org.junit.platform.launcher.TestPlan;
import org.junit.platform.launcher.core.LauncherDiscoveryRequestBuilder;
import org.junit.platform.launcher.core.LauncherFactory;
import suites.Result.Outcome;

/** Runs one of Hadoop's JUnit classes. */
final class JUnitSuite implements TestExecutionListener {
  private final Worker worker;
  private TestPlan plan;
  private int finished;

  private JUnitSuite(Worker worker) {
    this.worker = worker;
  }

  static void run(Worker worker) {
    // Hadoop's MiniDFSCluster makes these two calls as a side effect.
    ExitUtil.disableSystemExit();
    DefaultMetricsSystem.setMiniClusterMode(true);
    JUnitSuite suite = new JUnitSuite(worker);
    PostDiscoveryFilter filter = test -> {
      String name = suite.name(test.getSource().orElse(null));
      return FilterResult.includedIf(!name.contains("#") || worker.shouldRun(name));
    };
    LauncherFactory.create().execute(
        LauncherDiscoveryRequestBuilder.request()
            .selectors(DiscoverySelectors.selectClass(Selection.PACKAGE + worker.className()))
            .filters(filter)
            // The tests' own timeouts assume an idle host. The worker enforces a more generous one.
            .configurationParameter("junit.jupiter.execution.timeout.mode", "disabled")
            .build(),
        suite);
  }

  private String name(TestSource source) {
    return worker.className() + (source instanceof MethodSource method ? "#" + method.getMethodName() : "");
  }

  private String name(TestIdentifier id) {
    StringBuilder name = new StringBuilder(name(id.getSource().orElse(null)));
    for (UniqueId.Segment segment : id.getUniqueIdObject().getSegments()) {
      if (segment.getType().endsWith("-invocation")) {
        name.append('[').append(segment.getValue().substring(1)).append(']');
      }
    }
    return name.toString();
  }

  @Override
  public void testPlanExecutionStarted(TestPlan plan) {
    this.plan = plan;
  }

  @Override
  public void executionStarted(TestIdentifier id) {
    if (id.isTest()) {
      worker.begin(name(id));
    }
  }

  @Override
  public void executionFinished(TestIdentifier id, TestExecutionResult result) {
    // Some tests leave the interrupt flag set, which would break the next test.
    Thread.interrupted();
    if (id.isTest()) {
      record(id, result);
      finished++;
      worker.begin(worker.className());
    } else if (result.getStatus() != TestExecutionResult.Status.SUCCESSFUL) {
      if (finished == 0 && !plan.getChildren(id).isEmpty()) {
        // The class's setup failed, so all of its tests count as failed.
        plan.getChildren(id).forEach(child -> record(child, result));
      } else {
        record(id, result);
      }
    }
  }

  private void record(TestIdentifier id, TestExecutionResult result) {
    Throwable error = result.getThrowable().orElse(null);
    switch (result.getStatus()) {
      case SUCCESSFUL ->
          worker.record(name(id), Hints.usedCluster() ? Outcome.PASSED : Outcome.PASSED_WITHOUT_CLUSTER, "");
      case ABORTED -> worker.record(name(id), Outcome.ABORTED, String.valueOf(error));
      case FAILED -> worker.fail(name(id), error);
    }
  }
}
