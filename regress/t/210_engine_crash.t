#!/usr/bin/perl
# 210_engine_crash.t - power cuts during flush and compaction; see the program.
#
# SPDX-License-Identifier: Apache-2.0
use strict;
use warnings;
use FindBin;
use lib "$FindBin::Bin/../lib";
use T4::Build;

exec "$ENV{T4_BUILD_DIR}/regress/tools/engine_crash" or die "engine_crash: $!\n";
