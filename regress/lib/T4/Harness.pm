# T4/Harness.pm - prove's own harness, and with CI=true a skipped test counts as a failure.
#
# A skipped test proves nothing. CI installs everything that tests need, so a skip there means that
# something was forgotten. The Makefile runs prove --harness T4::Harness.
#
# SPDX-License-Identifier: Apache-2.0
package T4::Harness;

use strict;
use warnings;
use T4::Sanitizers;
use T4::Scratch;
use Time::HiRes 'time';
use parent 'TAP::Harness';

my (@failures, %skips, %costs);
my $reaped = 0;    # CPU seconds of the tests that have ended

# Some container images set this. Each test would then compile regress/lib and the stubs again.
delete $ENV{PYTHONDONTWRITEBYTECODE};

# cmocka 1.1.5 prints "not ok" for a test that it skips.
{
    require TAP::Parser::Result::Test;
    no warnings 'redefine';
    my $is_ok = \&TAP::Parser::Result::Test::is_ok;
    *TAP::Parser::Result::Test::is_ok = sub { ($_[0]->has_skip && !$_[0]->is_unplanned) || $is_ok->(@_) };
}

# Tests end one at a time, so all that our children's times have grown belongs to this one.
# prove's own --timer also counts the tests that ended while it ran.
sub note_cost {
    my ($name, $began) = @_;
    my (undef, undef, $user, $system) = times;
    $costs{$name} = { cpu => $user + $system - $reaped, elapsed => time - $began };
    $reaped = $user + $system;
}

sub print_costs {
    my @names = sort { $costs{$b}{cpu} <=> $costs{$a}{cpu} } keys %costs;
    my $shown = $ENV{T4_COSTS} || 10;
    splice @names, $shown if @names > $shown;
    print "The most expensive files, in seconds:\n    CPU elapsed\n";
    printf "%7.1f %7.1f  %s\n", @{ $costs{$_} }{qw(cpu elapsed)}, $_ for @names;
}

# Says what was skipped. Repeats the first failures, because CI systems often keep only a log's end.
sub summary {
    my ($self, @args) = @_;
    print_costs();
    $self->SUPER::summary(@args);
    print "skipped: $_: $skips{$_}\n" for sort keys %skips;
    print substr($_, 0, 200), "\n" for splice(@failures, 0, 14);
}

# Tests named *_alone.t run first, one at a time.
sub make_scheduler {
    my ($self, @tests) = @_;
    $self->rules({ seq => ['**_alone.t', { par => '**' }] });
    return $self->SUPER::make_scheduler(@tests);
}

sub make_parser {
    my ($self, @args) = @_;
    my $test = $args[0]->filename;
    local %ENV = (%ENV, TMPDIR => T4::Scratch::folder_for($test), T4::Sanitizers::variables_for($test));
    # Simulated disks are copied and freed all the time. Keeping that memory saves a third of the time.
    $ENV{GLIBC_TUNABLES} = 'glibc.malloc.trim_threshold=268435456:glibc.malloc.mmap_threshold=33554432'
        if $test =~ /_test$/;
    my ($parser, $session) = $self->SUPER::make_parser(@args);
    my ($details, $began) = (0, time);
    $parser->callback(EOF => sub { note_cost($test =~ s{.*/}{}r, $began) });
    $parser->callback(test => sub {
        $details = $_[0]->is_ok ? 0 : 6;
        push @failures, $_[0]->as_string if $details;
    });
    $parser->callback(comment => sub { push @failures, $_[0]->as_string if $details-- > 0 });
    $parser->callback(EOF => sub { $parser->_add_error($_) for T4::Sanitizers::take_reports($test) });
    my $on_skip = sub {
        my ($result) = @_;
        return unless $result->has_skip;
        $skips{$test =~ s{.*/}{}r} //= $result->explanation;
        return if $ENV{T4_SANITIZER} && $result->explanation =~ /^under a sanitizer/;    # the usual build checks it
        $parser->_add_error("CI=true, and skipped: " . $result->as_string) if ($ENV{CI} // '') eq 'true';
    };
    $parser->callback(test => $on_skip);
    $parser->callback(plan => $on_skip);
    return ($parser, $session);
}

1;
