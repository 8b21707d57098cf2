"""The fault-injection harness. README.md describes what it does and how its modules fit."""
