# T4/Sanitizers.pm - collects what sanitizers report about any process that a test starts.
#
# A report would otherwise end up in a server's log, which the test deletes. A test that expects
# its server to die would not even fail.
#
# SPDX-License-Identifier: Apache-2.0
package T4::Sanitizers;

use strict;
use warnings;
use File::Basename 'basename';
use File::Temp 'tempdir';

my $folder;
if ($ENV{T4_SANITIZER}) {
    $folder = tempdir('t4-reports-XXXXXX', TMPDIR => 1, CLEANUP => 1);
    chmod 01733, $folder;    # one test runs a server as another user
}

sub variables_for {
    my $name = basename(shift);
    return unless $folder;
    return map { $_ => "$ENV{$_}:log_path=$folder/$name" } qw(ASAN_OPTIONS TSAN_OPTIONS UBSAN_OPTIONS);
}

# A file without a summary has only notices, for example about a process that was killed as it exited.
sub reports_of {
    my $name = basename(shift);
    return unless $folder;
    return grep { /^SUMMARY: |runtime error: /m } map { local (@ARGV, $/) = $_; <> } glob "$folder/$name.*";
}

1;
