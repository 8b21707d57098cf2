"""The fault-injection harness. README.md describes what it does and how it is organized."""
