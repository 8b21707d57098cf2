"""Overlapping faults, on Hadal and on Apache HDFS."""
