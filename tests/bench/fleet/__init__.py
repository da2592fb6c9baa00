# SPDX-License-Identifier: Apache-2.0
"""The parts of tests/bench/scale and first_view. Programs that import them must have tests/e2e in their path."""
