# T4/Sanitizers.pm - collects what sanitizers report about any process that a test starts.
#
# A report would otherwise end up in a server's log, which the test deletes. A test that expects
# its server to die would not even fail. The reports are kept in sanitizer-reports/TEST.PID.
#
# SPDX-License-Identifier: Apache-2.0
package T4::Sanitizers;

use strict;
use warnings;
use File::Basename 'basename';
use File::Copy 'move';
use File::Temp 'tempdir';

my $KEPT = 'sanitizer-reports';
# A killed process may get no further than the first line. Other files have only notices, for
# example about a process that was killed as it exited.
my $FINDING = qr/^SUMMARY: |runtime error: |ERROR: \w+Sanitizer|(?:WARNING|FATAL): ThreadSanitizer|CHECK failed|DEADLYSIGNAL/m;

my $folder;
if ($ENV{T4_SANITIZER}) {
    $folder = tempdir('t4-reports-XXXXXX', TMPDIR => 1, CLEANUP => 1);
    chmod 01733, $folder;    # one test runs a server as another user
}

# Beside AddressSanitizer, gcc's UndefinedBehaviorSanitizer writes only its summary to log_path.
sub variables_for {
    my $name = basename(shift);
    return unless $folder;
    return map { $_ => ($ENV{$_} // '') . ":print_summary=1:log_path=$folder/$name" } qw(ASAN_OPTIONS TSAN_OPTIONS UBSAN_OPTIONS);
}

sub take_reports {
    my $name = basename(shift);
    my @reports;
    for my $file ($folder ? glob "$folder/$name.*" : ()) {
        my $text = do { local (@ARGV, $/) = $file; <> } // '';
        next unless $text =~ $FINDING;
        mkdir $KEPT;
        move($file, $KEPT);
        push @reports, "$KEPT/" . basename($file) . ":\n" . substr($text, 0, 8000);
    }
    return @reports;
}

# A process can outlive its test.
END {
    if (my @late = take_reports('*')) {
        print @late, "Result: FAIL\n";
        $? ||= 1;
    }
}

1;
