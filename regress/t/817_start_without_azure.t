#!/usr/bin/env python3
"""817_start_without_azure.t - the checks of 819_start_in_outage.t for Azure, which need Azurite.

SPDX-License-Identifier: Apache-2.0
"""

import os
import sys

os.execv(sys.executable, [sys.executable, os.path.join(os.path.dirname(__file__), "819_start_in_outage.t"), "azure"])
