"""The case `interfaces` of benches/compare: what each feature costs one node, through the interface that users call.

A *row* is one operation. Each size gets a new node, which stores that many invocations. The inputs of other rows grow with the
size. Start at `case.measure_interfaces`.
"""
