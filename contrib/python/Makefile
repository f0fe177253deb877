# Builds the Python package t4 from the installed libt4, and tests it.
#
#   make                                            t4.pc is where pkg-config looks
#   make PKG_CONFIG_PATH=/opt/t4/lib/pkgconfig check
#
# Then put this folder on PYTHONPATH, or copy t4/ to where Python finds it.
#
# SPDX-License-Identifier: Apache-2.0
PYTHON = python3
export PKG_CONFIG_PATH

t4/_t4.py: build_t4.py $(wildcard $(shell pkg-config --variable=includedir t4)/t4*.h)
	$(PYTHON) build_t4.py

check: t4/_t4.py
	$(PYTHON) -m unittest -q test_t4

clean:
	rm -rf t4/_t4.py t4/_where.py t4/__pycache__ __pycache__

.PHONY: check clean
