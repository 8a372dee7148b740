"""A minimal client that follows `docs/design/clients.md`, and shares no code with other clients or with the suite.

It shows that the rules suffice, and that the suite finds a client that breaks one: each `has_bug` switches a rule off.
It is not for programs: it has only exclusive locks, and no blocks. All times are in seconds.
"""
