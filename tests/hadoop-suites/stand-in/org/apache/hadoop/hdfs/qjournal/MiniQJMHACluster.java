package org.apache.hadoop.hdfs.qjournal;

import java.io.IOException;
import org.apache.hadoop.conf.Configuration;
import org.apache.hadoop.hdfs.MiniDFSCluster;
import org.apache.hadoop.hdfs.MiniDFSNNTopology;
import org.apache.hadoop.hdfs.MiniDFSNNTopology.NNConf;
import org.apache.hadoop.hdfs.MiniDFSNNTopology.NSConf;
import org.apache.hadoop.hdfs.server.namenode.ha.ConfiguredFailoverProxyProvider;

/** Shadows Hadoop's class of the same name. Every cluster of the stand-in has a quorum journal. */
public class MiniQJMHACluster implements AutoCloseable {
  public static final String NAMESERVICE = "ns1";

  public static class Builder {
    private final Configuration conf;
    private final MiniDFSCluster.Builder dfs;
    private int nameNodes = 2;

    public Builder(Configuration conf) {
      this.conf = conf;
      dfs = new MiniDFSCluster.Builder(conf).numDataNodes(0);
    }

    public MiniDFSCluster.Builder getDfsBuilder() { return dfs; }
    public Builder baseDir(String ignored) { return this; }

    public Builder setNumNameNodes(int count) {
      nameNodes = count;
      return this;
    }

    public MiniQJMHACluster build() throws IOException {
      NSConf nameservice = new NSConf(NAMESERVICE);
      for (int i = 0; i < nameNodes; i++) {
        nameservice.addNN(new NNConf("nn" + i));
      }
      conf.set("fs.defaultFS", "hdfs://" + NAMESERVICE);
      conf.set("dfs.client.failover.proxy.provider." + NAMESERVICE, ConfiguredFailoverProxyProvider.class.getName());
      return new MiniQJMHACluster(dfs.nnTopology(new MiniDFSNNTopology().addNameservice(nameservice)).build());
    }
  }

  private final MiniDFSCluster cluster;

  private MiniQJMHACluster(MiniDFSCluster cluster) {
    this.cluster = cluster;
  }

  public MiniDFSCluster getDfsCluster() { return cluster; }
  public void shutdown() { cluster.shutdown(); }

  @Override
  public void close() {
    shutdown();
  }
}
