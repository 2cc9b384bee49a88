"""Kerberos with MIT's KDC on loopback. PARTS selects some of the parts."""

import os

import clients
import nodes
import refusals
from realm import Kdc

from checks import finish

PARTS = {"clients": clients.run, "refusals": refusals.run, "nodes": nodes.run}

kdc = Kdc()
for name in os.environ.get("PARTS", " ".join(PARTS)).split():
    PARTS[name](kdc)
kdc.kill()
finish()
