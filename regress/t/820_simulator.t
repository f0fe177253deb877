#!/usr/bin/perl
# 820_simulator.t - the cluster protocol survives every named scenario and 200 random runs.
#
# SPDX-License-Identifier: Apache-2.0
use strict;
use warnings;
use FindBin;
use lib "$FindBin::Bin/../lib";
use T4::Build;
use Test::More;

my $simulator = "$ENV{T4_BUILD_DIR}/regress/simulator/simulator";

my @scenarios = `$simulator scenarios all 2`;
is($?, 0, 'the scenarios pass');
like($_, qr/^ok/, 'scenario ' . (split ' ')[1]) for @scenarios;

like(scalar `$simulator random 1 200`, qr/\A200 runs/, '200 random runs pass');

sub events { return [ grep { /^ *\d+\.\d+ / } `$simulator seed $_[0]` ] }
cmp_ok(scalar @{ events(7) }, '>', 5, 'a replay prints its events');
is_deeply(events(7), events(7), 'a seed replays exactly');

# make mutation-report has rewritten the sources, and would leave this test out if it failed.
is(system("$ENV{T4_SRC_DIR}/regress/simulator/mutants.py", '--check'), 0, 'the mutants match the sources')
  unless $ENV{MUTATION_FILE};

done_testing();
