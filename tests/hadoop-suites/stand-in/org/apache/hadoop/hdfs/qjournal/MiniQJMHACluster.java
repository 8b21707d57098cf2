package org.apache.hadoop.hdfs.qjournal;

import java.io.IOException;
import org.apache.hadoop.conf.Configuration;
import org.apache.hadoop.hdfs.MiniDFSCluster;

/** Shadows Hadoop's class of the same name, for tests that need a quorum journal but only one NameNode. */
public class MiniQJMHACluster {
  public static class Builder {
    private final MiniDFSCluster.Builder dfs;

    public Builder(Configuration conf) {
      dfs = new MiniDFSCluster.Builder(conf).numDataNodes(0);
    }

    public MiniDFSCluster.Builder getDfsBuilder() { return dfs; }
    public MiniQJMHACluster build() throws IOException { return new MiniQJMHACluster(dfs.build()); }
  }

  private final MiniDFSCluster cluster;

  private MiniQJMHACluster(MiniDFSCluster cluster) {
    this.cluster = cluster;
  }

  public MiniDFSCluster getDfsCluster() { return cluster; }
  public void shutdown() { cluster.shutdown(); }
}
