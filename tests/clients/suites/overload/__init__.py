"""The overload suite: brokers under excessive load, with faulty clients, and in little memory. `tests/clients/overload` runs it."""
