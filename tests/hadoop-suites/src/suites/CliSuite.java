package suites;

import java.lang.reflect.Field;
import java.util.ArrayList;
import java.util.List;
import org.apache.hadoop.cli.CLITestHelper;
import org.apache.hadoop.cli.TestAclCLI;
import org.apache.hadoop.cli.TestAclCLIWithPosixAclInheritance;
import org.apache.hadoop.cli.TestCryptoAdminCLI;
import org.apache.hadoop.cli.TestErasureCodingCLI;
import org.apache.hadoop.cli.TestHDFSCLI;
import org.apache.hadoop.cli.TestXAttrCLI;
import org.apache.hadoop.cli.util.CLICommand;
import org.apache.hadoop.cli.util.CLICommandCryptoAdmin;
import org.apache.hadoop.cli.util.CLICommandDFSAdmin;
import org.apache.hadoop.cli.util.CLICommandErasureCodingCli;
import org.apache.hadoop.cli.util.CLITestData;
import org.apache.hadoop.cli.util.CommandExecutor;
import org.apache.hadoop.cli.util.ComparatorData;
import org.apache.hadoop.conf.Configuration;
import suites.Result.Outcome;

/** Runs one of Hadoop's XML command-line suites with Hadoop's driver. Cases are numbered from 1. */
final class CliSuite {
  private CliSuite() {}

  private static CLITestHelper driver(String name) throws ReflectiveOperationException {
    return switch (name) {
      case "hadal-shell" -> new TestHDFSCLI() {
        @Override
        protected CommandExecutor.Result execute(CLICommand command) throws Exception {
          return executeWithHadal(command, conf);
        }
      };
      case "hadal-shell-acl" -> new TestAclCLI() {
        @Override
        protected CommandExecutor.Result execute(CLICommand command) throws Exception {
          return executeWithHadal(command, conf);
        }
      };
      case "hadal-shell-posix-acl" -> new TestAclCLIWithPosixAclInheritance() {
        @Override
        protected CommandExecutor.Result execute(CLICommand command) throws Exception {
          return executeWithHadal(command, conf);
        }
      };
      case "hadal-shell-xattr" -> new TestXAttrCLI() {
        @Override
        protected CommandExecutor.Result execute(CLICommand command) throws Exception {
          return executeWithHadal(command, conf);
        }
      };
      case "hadal-shell-ec" -> new TestErasureCodingCLI() {
        @Override
        protected CommandExecutor.Result execute(CLICommand command) throws Exception {
          return executeWithHadal(command, conf);
        }
      };
      case "hadal-shell-crypto" -> new TestCryptoAdminCLI() {
        @Override
        protected CommandExecutor.Result execute(CLICommand command) throws Exception {
          return executeWithHadal(command, conf);
        }
      };
      default -> (CLITestHelper) Class.forName(Selection.PACKAGE + name).getConstructor().newInstance();
    };
  }

  /** Runs a command through {@code hadal dfs}, {@code hadal dfsadmin}, {@code hadal crypto} or {@code hadal ec}. */
  private static CommandExecutor.Result executeWithHadal(CLICommand command, Configuration conf) throws Exception {
    String namenode = conf.get("fs.defaultFS");
    String tool = command.getType() instanceof CLICommandDFSAdmin ? "dfsadmin"
        : command.getType() instanceof CLICommandCryptoAdmin ? "crypto"
        : command.getType() instanceof CLICommandErasureCodingCli ? "ec" : "dfs";
    return new CommandExecutor() {
      @Override
      protected int execute(String line) throws Exception {
        Commands.Output output = HadalCluster.latest().runTool(tool, getCommandAsArgs(line, "NAMENODE", namenode));
        System.out.print(output.text());
        output.text().lines()
            .filter(message -> message.matches("(?i).*(not supported|unsupported).*"))
            .forEach(Hints::unsupported);
        // Convert exit status 255 to -1, which is what the test cases expect.
        return (byte) output.status();
      }
    }.executeCommand(command.getCmd());
  }

  @SuppressWarnings("unchecked")
  static void run(Worker worker) throws Exception {
    CLITestHelper driver = driver(worker.className());
    Field driverCases = CLITestHelper.class.getDeclaredField("testsFromConfigFile");
    driverCases.setAccessible(true);
    Throwable setupError = null;
    try {
      driver.setUp();
    } catch (Throwable e) {
      setupError = e;
    }
    List<CLITestData> cases = (List<CLITestData>) driverCases.get(driver);
    for (int i = 0; i < cases.size(); i++) {
      String name = worker.className() + "#" + (i + 1);
      if (!worker.shouldRun(name)) {
        continue;
      }
      if (setupError != null) {
        worker.fail(name, setupError);
        continue;
      }
      CLITestData testCase = cases.get(i);
      worker.begin(name);
      driverCases.set(driver, new ArrayList<>(List.of(testCase)));
      driver.testAll();
      if (testCase.getTestResult()) {
        worker.record(name, Outcome.PASSED, "");
      } else {
        worker.record(name, Outcome.FAILED, describe(testCase));
      }
    }
  }

  private static String describe(CLITestData testCase) {
    testCase.getTestCommands().forEach(command -> System.err.println("$ " + command.getCmd()));
    String output = "";
    String expected = "";
    for (ComparatorData comparison : testCase.getComparatorData()) {
      if (!comparison.getTestResult()) {
        output = comparison.getActualOutput();
        expected += " expected: " + comparison.getExpectedOutput();
      }
    }
    String description = testCase.getTestDesc() + "; got: " + output + expected;
    System.err.println(description);
    return description;
  }
}
