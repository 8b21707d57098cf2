package org.apache.hadoop.hdfs.tools;

import java.io.IOException;
import java.io.PrintStream;
import org.apache.hadoop.conf.Configuration;
import org.apache.hadoop.conf.Configured;
import org.apache.hadoop.util.Tool;
import suites.HadalCluster;

/** Runs {@code hadal fsck} for tests that check a cluster's health. Hadoop's tool needs a servlet that Hadal lacks. */
public class DFSck extends Configured implements Tool {
  private final PrintStream out;

  public DFSck(Configuration conf) {
    this(conf, System.out);
  }

  public DFSck(Configuration conf, PrintStream out) {
    super(conf);
    this.out = out;
  }

  @Override
  public int run(String[] args) throws IOException {
    return HadalCluster.fsck(args, out);
  }
}
