# T4/Build.pm - lets a Perl test run without make: sets the variables that make would set.
#
# It finds the build as t4test.py does: in the current folder, in build/, or in the source tree.
#
# SPDX-License-Identifier: Apache-2.0
package T4::Build;

use strict;
use warnings;
use Cwd qw(abs_path getcwd);
use File::Basename 'dirname';

$ENV{T4_SRC_DIR} ||= abs_path(dirname(__FILE__) . '/../../..');
unless ($ENV{T4_BUILD_DIR}) {
    my ($build) = grep { -e "$_/config.status" } getcwd(), "$ENV{T4_SRC_DIR}/build", $ENV{T4_SRC_DIR};
    @ENV{qw(T4_BUILD_DIR T4_PLUGIN_DIR)} = ($build, "$build/plugins") if $build;
}

# No test may use the developer's contexts or settings file.
$ENV{T4CONTEXTS} = '/dev/null';
delete @ENV{qw(T4_CONTEXT T4_CONFIG)};

1;
