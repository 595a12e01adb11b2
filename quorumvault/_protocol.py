"""Lets `pickle` load the results that applications stored with release 0.10.0 or earlier.

Those pickles name the modules of `_values` by their former names.
"""

import sys

from quorumvault._values import nodes, record, registration

sys.modules[f"{__name__}.nodes"] = nodes
sys.modules[f"{__name__}.record"] = record
sys.modules[f"{__name__}.registration"] = registration
