"""The HTTP API, with other people's clients and against Kafka's. `PARTS` selects some of the modules."""

import importlib
import os

from checks import finish

for part in os.environ.get("PARTS", "formats fetching third_parties identities failures crowd").split():
    importlib.import_module(part).run()
finish()
