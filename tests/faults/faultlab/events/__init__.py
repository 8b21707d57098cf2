"""Single events with production timers, on Hadal and on Apache HDFS."""
