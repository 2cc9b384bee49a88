"""Iceberg tables, read by PyIceberg, DuckDB and Spark. `PARTS` selects some of the modules."""

import importlib
import os

from checks import finish

for part in os.environ.get("PARTS", "guide exactly_once hosted sources").split():
    importlib.import_module(part).run()
finish()
