"""Runs the Python examples of a handbook page, in order and in one namespace."""

import re
import sys
from pathlib import Path

page = Path(sys.argv[1]).read_text()
examples = list(re.finditer(r"^```python\n(.*?)^```", page, re.MULTILINE | re.DOTALL))
assert examples, "the page has no examples"
names = {}
for example in examples:
    # Make tracebacks show the page's line numbers.
    padding = "\n" * page.count("\n", 0, example.start(1))
    exec(compile(padding + example[1], sys.argv[1], "exec"), names)
