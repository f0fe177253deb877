#!/usr/bin/perl
# 001_structure.t - the tree follows the layering in src/LAYERS.
#
# 1. A folder in src includes only the folders that its line in LAYERS names, as "folder/name.h",
#    and never another folder's name_int.h.  No include uses "..", no pure folder includes an
#    operating system header, and no file exceeds 1,500 lines.  Plugins include only t4_plugin.h
#    and system headers.
# 2. The object files must agree: no folder calls into a folder that it may not include, and
#    pure folders do not ask the system for time, files, threads or randomness.
#    In an ordered folder a file calls only files above it in the README.md's table.
# 3. A plugin exports its entry point and nothing else; the server exports nothing; libt4.so and
#    libt4.a export the functions that t4.h declares.
# 4. Every header compiles alone, the public ones also as C99 and C++11, pedantically.
# 5. Every folder in LAYERS, plugins and contrib has a README.md.  Every file that it names exists.
#    A source that it does not name begins with "name.c - what it does".
# 6. In those READMEs and in sql-like-docs/internals, `file.c: function, function` names functions
#    that the file defines, and `function()` names one that appears in some source.
# 7. Only t4 recover and its steps advise what can lose or fork data (src/base/hints.h).
# 8. src/format/places.tbl has a row for each file and object that the sources or formats.md name.
# Each rule is first tried on a small tree that breaks it.
#
# SPDX-License-Identifier: Apache-2.0
use strict;
use warnings;
use File::Basename qw(dirname);
use File::Find qw(find);
use File::Path qw(make_path);
use File::Temp qw(tempdir);
use FindBin;
use lib "$FindBin::Bin/../lib";
use T4::Build;
use Test::More;

my $MAX_LINES = 1500;
my %ISO = map { ("$_.h" => 1) } qw(assert ctype errno float inttypes limits math stdalign stdarg
    stdatomic stdbool stdckdint stddef stdint stdio stdlib stdnoreturn string);
# A pure folder must not call these, wherever they are declared.  (env's mutexes are inline functions.)
my $SYSTEM_CALLS = qr/^(?:time|clock_gettime|gettimeofday|nanosleep|usleep|sleep|rand|random|
    getrandom|getentropy|open|openat|read|write|pread|pwrite|close|fopen|fsync|fdatasync|rename|
    unlink|mmap|socket|connect|accept|poll|select|epoll_\w+|eventfd|pthread_create|thrd_\w+|fork|
    exec\w+|system|getenv|dlopen)(?:64)?$/x;

my $src_dir = $ENV{T4_SRC_DIR};
my $build_dir = $ENV{T4_BUILD_DIR};
my $cc = $ENV{CC} // 'cc';
my $c_standard = 'gnu23';
my $cxx = $ENV{CXX} // 'c++';

sub slurp_lines {
    my ($path) = @_;
    open my $in, '<', $path or die "$path: $!";
    return <$in>;
}

sub files_below {
    my ($dir, $pattern) = @_;
    my @found;
    return () unless -d $dir;
    find({ no_chdir => 1, wanted => sub { push @found, $_ if -f && $_ =~ $pattern } }, $dir);
    return sort @found;
}

# LAYERS: "folder [P] [O] : folders it may include".  Returns (rules, complaints).
sub read_layers {
    my ($root) = @_;
    my (%rule, @wrong);
    return ({}, ['src/LAYERS is missing']) unless -f "$root/src/LAYERS";
    for my $line (split /\n/, join('', slurp_lines("$root/src/LAYERS")) =~ s/\n +/ /gr) {
        $line =~ s/#.*//;
        next unless $line =~ /\S/;
        my ($folder, $pure, $ordered, $below) =
            $line =~ m{^([\w/]+)\s+(P\s+)?(O\s+)?:\s*([\w/ ]*?)\s*$};
        if (!defined $folder) {
            push @wrong, "LAYERS: cannot read '$line'";
            next;
        }
        push @wrong, "LAYERS: $folder stands there twice" if $rule{$folder};
        my %may = map { $_ => 1 } split ' ', $below;
        for my $other (sort keys %may) {
            push @wrong, "LAYERS: $folder names $other, which does not stand above it"
                unless $rule{$other};
        }
        $rule{$folder} = { pure => !!$pure, ordered => !!$ordered, may => \%may };
        push @wrong, "LAYERS: there is no folder src/$folder"
            unless -d "$root/src/$folder" || $folder eq 'pb';
    }
    return (\%rule, \@wrong);
}

# The longest folder in LAYERS that is a prefix of the path, which is relative to src.
sub folder_of {
    my ($rule, $path) = @_;
    my $dir = dirname($path);
    $dir = dirname($dir) while $dir ne '.' && !$rule->{$dir};
    return $dir eq '.' ? undef : $dir;
}

# Each entry: [line number, kind of include, name].
sub includes_of {
    my (@lines) = @_;
    my @found;
    for my $n (0 .. $#lines) {
        next unless $lines[$n] =~ /^\s*#\s*include\s*([<"])([^>"]+)[>"]/;
        push @found, [ $n + 1, $1, $2 ];
    }
    return @found;
}

sub source_problems {
    my ($root) = @_;
    my ($rule, $wrong) = read_layers($root);
    my @problems = @$wrong;
    for my $path (files_below("$root/src", qr/\.(?:[ch]|tbl)$/)) {
        my $name = substr $path, length "$root/src/";
        next if $name =~ m{^pb/}; # generated, when the build is in the source tree
        my @lines = slurp_lines($path);
        push @problems, sprintf('src/%s: %d lines, more than %d', $name, scalar @lines, $MAX_LINES)
            if @lines > $MAX_LINES;
        my $folder = folder_of($rule, $name);
        if (!defined $folder) {
            push @problems, "src/$name: its folder has no line in LAYERS";
            next;
        }
        for my $include (includes_of(@lines)) {
            my ($line, $kind, $what) = @$include;
            my $here = "src/$name:$line";
            if ($what =~ m{(?:^|/)\.\.?(?:/|$)}) {
                push @problems, "$here: include of $what climbs through folders";
            } elsif ($folder eq 'include' && -f "$root/src/include/$what") {
                next; # installed side by side
            } elsif ($kind eq '<') {
                push @problems, "$here: $folder is pure and includes <$what>"
                    if $rule->{$folder}{pure} && !$ISO{$what} && $what !~ /(?:intrin|cpuid)\.h$/;
            } else {
                my $other = folder_of($rule, $what);
                if (!defined $other) {
                    push @problems, "$here: \"$what\" is not \"folder/name.h\" of LAYERS";
                } elsif ($other ne $folder && !$rule->{$folder}{may}{$other}) {
                    push @problems, "$here: $folder may not include $other";
                } elsif ($other ne $folder && $what =~ /_int\.h$/) {
                    push @problems, "$here: $what is private to $other";
                }
            }
        }
    }
    for my $path (files_below("$root/plugins", qr/\.[ch]$/)) {
        my @lines = slurp_lines($path);
        my $name = substr $path, length "$root/";
        push @problems, sprintf('%s: %d lines, more than %d', $name, scalar @lines, $MAX_LINES)
            if @lines > $MAX_LINES;
        for my $include (includes_of(@lines)) {
            my ($line, $kind, $what) = @$include;
            next if $kind eq '<' && !-e "$root/src/$what" || $what eq 't4_plugin.h';
            next if $kind eq '"' && $what !~ m{/} && -f dirname($path) . "/$what";
            # Code shared by several plugins: plugins/<name>_common.
            next if $kind eq '"' && $what =~ m{^\w+_common/\w+\.h$} && -f "$root/plugins/$what";
            push @problems, "$name:$line: a plugin includes $what, not only t4_plugin.h";
        }
    }
    return @problems;
}

my @PLACES = ('src/', 'src/include/', '', 'plugins/', 'sql-like-docs/', 'regress/', 'regress/unit/', 'regress/t/');

# The backquoted spans of a page, outside code blocks.
sub quoted {
    my ($page) = @_;
    my $text = join('', slurp_lines($page)) =~ s/^```.*?^```$//msgr;
    return map { s/\s+/ /gr } $text =~ /`([^`]+)`/g;
}

# The files that a page names, as "name.c", "folder/name.h" or "name.c: function, function".
sub named_files {
    return map { m{^([\w./-]+\.(?:c|h|tbl|t|py|md|pml|map|in))(?::\s|$)} ? $1 : () } quoted(@_);
}

sub path_of {
    my ($root, $folder, $name) = @_;
    my ($found) = grep { -e "$root/$_$name" } "$folder/", @PLACES;
    return defined $found ? "$root/$found$name" : undef;
}

sub function_problems {
    my ($root) = @_;
    my (%words, @problems);
    my $words_of = sub { # functions that a file defines; for "", anything in any source that looks like one
        my ($path) = @_;
        return $words{$path} //= { map { $_ => 1 } join('', slurp_lines($path)) =~ /^(\w+)\(/gm } if $path ne '';
        return $words{''} //= { map { $_ => 1 } map { join('', slurp_lines($_)) =~ /(\w+)\(/g }
                map { files_below("$root/$_", qr/\.[ch]$/) } qw(src plugins contrib regress) };
    };
    for my $page (files_below("$root/sql-like-docs/internals", qr/\.md$/),
        map { files_below("$root/$_", qr/README\.md$/) } qw(src plugins contrib)) {
        my $here = substr $page, length "$root/";
        for my $words (quoted($page)) {
            if (my ($name) = $words =~ /^(\w+)\(\)$/) {
                push @problems, "$here: there is no $name()" unless $words_of->('')->{$name};
            } elsif (my ($file, $names) = $words =~ m{^([\w/]+\.c): ([\w, >-]+)$}) {
                my $path = path_of($root, dirname($here), $file);
                push @problems, "$here: there is no $file" unless defined $path;
                push @problems, map { "$here: $file has no $_" } grep { defined $path && !$words_of->($path)->{$_} }
                    $names =~ /\w+/g;
            }
        }
    }
    return @problems;
}

# A subfolder without a README.md belongs to its parent.
sub sources_of {
    my ($dir) = @_;
    return map { substr $_, length "$dir/" } glob("$dir/*.c"),
        $dir =~ m{/src/} ? grep { !-e dirname($_) . '/README.md' } glob "$dir/*/*.c" : ();
}

sub readme_problems {
    my ($root) = @_;
    my ($rule) = read_layers($root);
    my @folders = ((map { "src/$_" } grep { $_ ne 'pb' && -d "$root/src/$_" } keys %$rule),
        map { substr $_, length "$root/" } grep { -d } glob "$root/plugins/* $root/contrib/*");
    my @problems;
    for my $folder (sort @folders) {
        my $readme = "$root/$folder/README.md";
        if (!-f $readme) {
            push @problems, "$folder has no README.md";
            next;
        }
        my %named = map { $_ => 1 } map { /\b(\w+\.c)\b/g } # the list in a private header counts too
            map { join('', slurp_lines($_)) =~ m{^(/\*.*?\*/)}s } glob "$root/$folder/*_int.h";
        for my $name (named_files($readme)) {
            $named{$1} = 1 if $name =~ m{([^/]+)$};
            push @problems, "$folder/README.md: there is no $name" unless path_of($root, $folder, $name);
        }
        push @problems, map { "$folder/$_ does not say what it does, nor does the README" }
            grep {
                my $name = s{.*/}{}r;
                !$named{$name} && join('', slurp_lines("$root/$folder/$_")) !~ m{\A/\*[\s*]+\Q$name\E - \S};
            } sources_of("$root/$folder");
    }
    return @problems;
}

# $symbols: { folder => { defined => {name => 1}, undefined => {name => 1} } }.
sub call_problems {
    my ($rule, $symbols) = @_;
    my (%owner, @problems);
    for my $folder (keys %$symbols) {
        $owner{$_} = $folder for keys %{ $symbols->{$folder}{defined} };
    }
    for my $folder (sort keys %$symbols) {
        for my $name (sort keys %{ $symbols->{$folder}{undefined} }) {
            my $other = $owner{$name};
            if (defined $other) {
                push @problems, "$folder calls $name of $other"
                    if $other ne $folder && !$rule->{$folder}{may}{$other};
            } elsif ($rule->{$folder}{pure} && $name =~ $SYSTEM_CALLS) {
                push @problems, "$folder is pure and calls $name";
            }
        }
    }
    return @problems;
}

# $symbols: { file => { defined => {name => 1}, undefined => {name => 1} } }, @files: in table order.
sub order_problems {
    my ($folder, $symbols, @files) = @_;
    my %place = map { ($files[$_] => $_) } 0 .. $#files;
    my (%owner, @problems);
    for my $file (keys %$symbols) {
        $owner{$_} = $file for keys %{ $symbols->{$file}{defined} };
        push @problems, "$folder/README.md has no line for $file.c" unless defined $place{$file};
    }
    return @problems if @problems;
    for my $file (sort keys %$symbols) {
        for my $name (sort keys %{ $symbols->{$file}{undefined} }) {
            my $other = $owner{$name} // next;
            push @problems, "$folder/$file.c calls $name of $other.c, which does not stand above it"
                if $place{$other} > $place{$file};
        }
    }
    return @problems;
}

# The symbols that each object file defines and needs. Starting nm costs more than reading a file.
sub symbols_of {
    my %found = map { ($_ => { defined => {}, undefined => {} }) } @_;
    open my $nm, '-|', 'nm', '-A', '-P', @_ or die "nm: $!";
    while (my $line = <$nm>) {
        my ($object, $symbol, $type) = $line =~ /^(.*): (\S+) ([A-Zw])\s/ or next;
        $found{$object}{ $type =~ /^[Uw]$/ ? 'undefined' : 'defined' }{$symbol} = 1;
    }
    return \%found;
}

sub folder_order_problems {
    my ($root, $build, $folder) = @_;
    my @names = map { s/\.c$//r } sources_of("$root/src/$folder");
    my $found = symbols_of(map { "$build/src/$folder/$_.o" } @names);
    my %symbols = map { ($_ => $found->{"$build/src/$folder/$_.o"}) } @names;
    return order_problems($folder, \%symbols,
        join('', slurp_lines("$root/src/$folder/README.md")) =~ m{^\| `([\w/]+)\.c`}gm);
}

sub read_symbols {
    my ($rule, $build, $src) = @_;
    my %symbols;
    my $objects = symbols_of(files_below("$build/src", qr/\.o$/));
    for my $object (keys %$objects) {
        my $name = substr $object, length "$build/src/";
        (my $source = $name) =~ s/\.o$/.c/;
        next unless $name =~ m{^pb/} || -f "$src/src/$source"; # left over from a removed file
        my $folder = folder_of($rule, $name) // next;
        my $found = $objects->{$object};
        for my $kind (keys %$found) {
            $symbols{$folder}{$kind}{$_} = 1 for keys %{ $found->{$kind} };
        }
    }
    return \%symbols;
}

sub exported {
    my ($object) = @_;
    open my $nm, '-|', 'nm', '-D', '-P', '--defined-only', $object or die "nm: $!";
    # A coverage build adds its own.
    return sort grep { !/^(?:__|_init$|_fini$|mangle_path$)/ } map { (split ' ')[0] } <$nm>;
}

# Returns the compiler's complaint, or nothing.
sub compile_problem {
    my ($root, $header, $compiler, $language, $standard) = @_;
    my @pb = defined $build_dir ? ("-I$build_dir/src", '-iquote', "$build_dir/src/pb") : ();
    my @command = (split(' ', $compiler), '-x', $language, "-std=$standard", '-fsyntax-only', '-Wall', ($standard =~ /^gnu/ ? () : ('-pedantic', '-Werror')),
        '-Wno-pragma-once-outside-header', '-D_GNU_SOURCE', "-I$root/src", @pb, $header);
    my $pid = open my $out, '-|';
    if (!$pid) {
        open STDERR, '>&', \*STDOUT;
        exec @command or print("$compiler: $!\n"), exit 1;
    }
    my @lines = <$out>;
    close $out;
    return $? == 0 ? () : ("$header as $standard: " . ($lines[0] // 'fails'));
}

my $RISKY = qr/(?<!because[ ]of[ ])--(?:alone|accept-loss|take-over-now|discard-divergent-tail|moved|no-fence|member-wait=)
    |store[ ](?:reseed|repair[ ]--force)|standby[ ]promote|drop[ ]--force/x;
my $MAY_RISK = qr{^src/(?:recover/|tools/backup/|sites/switchover/pass\.c|log/leadership/era\.h
    |base/settings/|cli/(?:help\.tbl|recover_|(?:backup|standby|store_repair|store_reseed)_command))}x;

sub risky_advice {
    my ($root) = @_;
    my $literal = qr/"(?:[^"\\\n]|\\.)*"/;
    my @problems;
    for my $path (map { files_below("$root/$_", qr/\.(?:[ch]|tbl)$/) } qw(src plugins)) {
        my $name = substr $path, length "$root/";
        next if $name =~ $MAY_RISK;
        my $source = join '', slurp_lines($path);
        while ($source =~ m{/\*.*?\*/|'(?:[^'\\]|\\.)'|($literal(?:[\s\\]*$literal)*)}gs) {
            my $text = ($1 // next) =~ s/"[\s\\]*"//gr;
            $text =~ s/give up any writes that only they had with t4 recover --alone//;    # it names its cost
            push @problems, "$name: use RECOVER_HINT in place of $text" if $text =~ $RISKY;
        }
    }
    return @problems;
}

# What t4 forget does not know makes it fail, so this finds the missing row first.
sub unlisted_places {
    my ($root) = @_;
    my (@rows, %text, @names);
    for (slurp_lines("$root/src/format/places.tbl")) {
        my ($where, $kind, $pattern) = /^IN_(\w+)\((\w+), "(.*)"\)/ or next;
        $pattern = quotemeta($pattern) =~ s{\\\*}{[^/]*}gr =~ s/\\#/[0-9a-f]{10,}/gr;
        push @rows, [ $where, $kind eq 'FOLDER' || $where eq 'STORE' ? qr/^$pattern$/ : qr{^$pattern(?:/|$)} ];
    }
    my %source = map { substr($_, length "$root/") => join '', slurp_lines($_) } files_below("$root/src", qr/\.[ch]$/);
    my $string = qr/(?:\s*(?:"[^"\n]*"|[A-Z][A-Z_]+\b))+/;
    for my $file (keys %source) {
        my $scope = $file =~ /\.h$/ ? '' : $file;
        $text{$scope}{$1} = $2 while $source{$file} =~ /^#define (\w+) ($string)/gm;
    }
    for my $file (sort grep { !m{^src/(?:cli|tools)/} } keys %source) {
        my $expand = sub {
            my $again = CORE::__SUB__;
            join '', map { /^"(.*)"$/ ? $1 : $again->($text{$file}{$_} // $text{''}{$_} // '""') } $_[0] =~ /"[^"]*"|\w+/g;
        };
        push @names, [ $file, 'DIRECTORY', $expand->($_) ] for $source{$file} =~
            /(?:env_(?:path\(|(?:create_empty|has|remove)_file\([^,]+,)[^,]*\b(?:data_dir|own_dir|directory)|env_replace_file\([^,]+,[^,]+|core_(?:has|remove)_file\([^,]+),($string)\s*[,)]/g;
        push @names, [ $file, 'STORE', $expand->($_) ] for $source{$file} =~ m{((?:(?<!define )PROBE_PREFIX\s+"[^"\n]+"|"probe/[^"\n]*")$string?)}g;
    }
    my $where;
    for (-e "$root/sql-like-docs" ? slurp_lines("$root/sql-like-docs/internals/formats.md") : ()) {
        $where = /^<data/ ? 'DIRECTORY' : /^<object/ ? 'STORE' : /^```/ ? undef : $where;
        push @names, map { [ 'formats.md', $where, s{/$}{}r =~ s/[A-Z]+/0000000000/gr ] } split /, /, $1
            if defined $where && /^(?:├|└)── ((?:\S+, )*\S+)/ && !m{branches/PARENT|probe/\.\.\.};
    }
    return map { "$_->[0]: src/format/places.tbl has no row for $_->[2]" } grep {
        my (undef, $place, $name) = @$_;
        my $stem = $name =~ s/-?%.*|-$//r; # a number may follow
        $name !~ m{^(?:\.\.|probe/|)$} && !grep {
            my $row = $_;
            $row->[0] eq $place && grep { $_ =~ $row->[1] } $name, "$stem-0000000000", "$stem-0000000000-0";
        } @rows;
    } @names;
}

sub none {
    my ($what, @problems) = @_;
    ok(!@problems, $what) or diag(join "\n", map { s/\n+$//r } @problems);
}

# A tree that follows the rules.  Each toy case below changes one of its files.
my %toy = (
    'src/LAYERS' => "# a toy\ninclude P :\nlow P : include\nmid : include low\nhigh : mid\n",
    'src/include/t4_plugin.h' => "#include <stdint.h>\n",
    'src/low/low.h' => "#include <stdint.h>\n#include \"include/t4_plugin.h\"\n",
    'src/low/low.c' => "#include \"low/low.h\"\n#include <string.h>\n",
    'src/mid/mid.h' => "#include \"low/low.h\"\n",
    'src/mid/mid.c' => "#include \"mid/mid.h\"\n#include <unistd.h>\n",
    'src/high/high.c' => "#include \"mid/mid.h\"\n",
    'plugins/q_common/q.h' => "#include <stdint.h>\n",
    'plugins/p/p.h' => "#include <stdint.h>\n",
    'plugins/p/p.c' => "#include \"t4_plugin.h\"\n#include \"p.h\"\n#include <lmdb.h>\n" .
        "#include \"q_common/q.h\"\n",
);

sub toy_tree {
    my (%change) = @_;
    my $root = tempdir(CLEANUP => 1);
    my %files = (%toy, %change);
    for my $name (sort keys %files) {
        make_path(dirname("$root/$name"));
        open my $out, '>', "$root/$name" or die "$root/$name: $!";
        print $out $files{$name};
        close $out;
    }
    return $root;
}

subtest 'broken rules are detected' => sub {
    none('a tree that follows them is accepted', source_problems(toy_tree()));
    my @toys = (
        [ 'a folder above', 'src/low/low.c', "#include \"mid/mid.h\"\n", qr/low may not include mid/ ],
        [ 'a folder not named', 'src/high/high.c', "#include \"low/low.h\"\n", qr/high may not include low/ ],
        [ 'a private header', 'src/mid/mid.c', "#include \"low/low_int.h\"\n", qr/private to low/ ],
        [ '..', 'src/mid/mid.c', "#include \"../low/low.h\"\n", qr/climbs/ ],
        [ 'no folder', 'src/mid/mid.c', "#include \"mid.h\"\n", qr/not "folder\/name.h"/ ],
        [ 'system header in a pure folder', 'src/low/low.c', "#include <pthread.h>\n", qr/low is pure.*pthread/ ],
        [ 'folder without a line', 'src/new/x.c', "\n", qr/new\/x\.c: its folder has no line/ ],
        [ 'file of 1501 lines', 'src/low/long.c', "\n" x 1501, qr/1501 lines/ ],
        [ 'plugin with an inner header', 'plugins/p/p.c', "#include \"low/low.h\"\n", qr/a plugin includes low/ ],
        [ 'plugin with another one', 'plugins/q/q.c', "#include \"p/p.h\"\n", qr/a plugin includes p/ ],
        [ 'the same in brackets', 'plugins/p/p.c', "#include <low/low.h>\n", qr/a plugin includes low/ ],
        [ 'a circle in LAYERS', 'src/LAYERS', "include P :\nlow : include mid\nmid : low\nhigh : mid\n", qr/not stand above/ ],
        [ 'a folder twice', 'src/LAYERS', $toy{'src/LAYERS'} . "low : include\n", qr/low stands there twice/ ],
    );
    for my $toy (@toys) {
        my ($what, $file, $text, $message) = @$toy;
        my @problems = source_problems(toy_tree($file => $text));
        like(join("\n", @problems), $message, $what);
    }
    my %readme = map { ("$_/README.md" => "`x.h` is not here, `low/low.h: f` is\n") } qw(src/include
        src/low src/mid src/high plugins/p plugins/q_common);
    is_deeply([ readme_problems(toy_tree(%readme, 'src/high/x.h' => '', 'src/low/README.md' => "`low.c`\n",
            'plugins/p/README.md' => "`t4_plugin.h`, `p.c`\n", 'src/include/README.md' => '',
            'src/mid/mid.c' => "/*\n * mid.c - a toy.\n */\n")) ],
        [ 'plugins/q_common/README.md: there is no x.h', 'src/high/high.c does not say what it does, nor does the README',
            'src/mid/README.md: there is no x.h' ],
        'a README that names a missing file, and a source without a description');
    delete $readme{'src/mid/README.md'};
    like(join("\n", readme_problems(toy_tree(%readme))), qr/^src\/mid has no README/m, 'a folder without one');
    is_deeply([ function_problems(toy_tree('src/low/low.c' => "int\nlow_f(void)\n{\n    low_g();\n}\n",
            'src/low/README.md' => "`low.c: low_f`, `low/low.c:\nlow_g`, `low_g()`, `low_h()`\n")) ],
        [ 'src/low/README.md: low/low.c has no low_g', 'src/low/README.md: there is no low_h()' ],
        'a function that is not there');
    my ($rule) = read_layers(toy_tree());
    my %calls = (low => { defined => { low_f => 1 }, undefined => { memcpy => 1 } },
        mid => { defined => { mid_f => 1 }, undefined => { low_f => 1, write => 1 } });
    none('calls downwards are accepted', call_problems($rule, \%calls));
    $calls{low}{undefined} = { mid_f => 1, clock_gettime => 1 };
    is_deeply([ call_problems($rule, \%calls) ],
        [ 'low is pure and calls clock_gettime', 'low calls mid_f of mid' ], 'calls upwards are not');
    my %files = (a => { defined => { a_f => 1 }, undefined => { memcpy => 1 } },
        b => { defined => { b_f => 1 }, undefined => { a_f => 1, b_f => 1 } });
    none('a file that calls one above it is accepted', order_problems('low', \%files, 'a', 'b'));
    is_deeply([ order_problems('low', \%files, 'b', 'a') ],
        ['low/b.c calls a_f of a.c, which does not stand above it'], 'one that calls one below it is not');
    my $root = toy_tree('src/low/bad.h' => "size_t low_size(void);\n");
    like(join('', compile_problem($root, "$root/src/low/bad.h", $cc, 'c', $c_standard)),
        qr/size_t/, 'a header that needs another one before it');
    is_deeply([ risky_advice(toy_tree('src/low/low.c' => qq{/* "--moved" */ f('"', "run t4 store "\n    "reseed");\n})) ],
        ['src/low/low.c: use RECOVER_HINT in place of "run t4 store reseed"'], 'a hint that can fork the data');
    is_deeply([ unlisted_places(toy_tree('src/format/places.tbl' => qq{IN_DIRECTORY(PLAIN, "old")\n}, 'src/low/low.c' =>
        qq{#define NAME "new"\nenv_path(c->data_dir, "old"); env_path(c->data_dir, NAME); put("probe/copy");\n})) ],
        [ map { "src/low/low.c: src/format/places.tbl has no row for $_" } qw(new probe/copy) ], 'a file or an object that t4 forget does not know');
};

none('the sources follow src/LAYERS', source_problems($src_dir));
none('every folder has a README.md, and every source a description', readme_problems($src_dir));
none('no hint advises what can lose or fork data', risky_advice($src_dir));
none('t4 forget knows every file and object', unlisted_places($src_dir));
none('the functions that pages name exist', function_problems($src_dir));

my ($layers) = read_layers($src_dir);
if (defined $build_dir) {
    my $symbols = read_symbols($layers, $build_dir, $src_dir);
    ok(scalar(keys %$symbols) > 1, 'objects were found');
    none('the objects follow src/LAYERS', call_problems($layers, $symbols));
    none("the files of $_ keep the order of its README.md", folder_order_problems($src_dir, $build_dir, $_))
        for sort grep { $layers->{$_}{ordered} } keys %$layers;
    for my $plugin (sort glob "$build_dir/plugins/*.so") {
        is_deeply([ exported($plugin) ], ['t4_plugin_v1'],
            substr($plugin, length "$build_dir/") . ' exports its entry point only');
    }
    my %declared = map { ($_ => 1) } join('', slurp_lines("$src_dir/src/include/t4.h")) =~
        /^T4_API[^;]*?\b(t4_\w+)\(/gm;
    ok(keys %declared > 30, 't4.h declares functions');
    is_deeply([ exported("$build_dir/libt4.so") ], [ sort keys %declared ],
        'libt4.so exports the functions of t4.h only');
    is_deeply([ sort map { (split ' ')[0] } grep { / [TDBRV] / } `nm -g -P --defined-only $build_dir/libt4.a` ],
        [ sort keys %declared ], 'libt4.a, too');
    my @names = -x "$build_dir/t4" ? grep { /^t4_|_(?:open|create|new)$/ } exported("$build_dir/t4") : ();
    is_deeply(\@names, [], 'the server exports none of its functions');
} else {
    note('nothing was built: only the sources are looked at');
}

# A header that a source includes before anything else has compiled alone in the build.
my %built = map { join('', slurp_lines($_)) =~ m{\A(?:/\*(?:(?!\*/).)*\*/|\s)*#include "(.*?)"}s ? ("$src_dir/src/$1" => 1) : () }
    grep { defined $build_dir && -e $build_dir . substr($_, length $src_dir) =~ s/c$/o/r } files_below("$src_dir/src", qr/\.c$/);
my @headers = grep { !m{/src/pb/} } files_below("$src_dir/src", qr/\.h$/);
# Likewise, one that another header includes first compiles alone wherever that one does.
my $blank = qr{(?:/\*(?:(?!\*/).)*\*/|\s)*}s;
$built{"$src_dir/src/$_"} = 1
    for map { join('', slurp_lines($_)) =~ m{\A$blank#ifndef \w+\n#define \w+\n$blank#include "(.*?)"} } @headers;
@headers = grep { !$built{$_} } @headers;
note(@headers . ' headers are compiled here');
none('every header compiles alone', map { compile_problem($src_dir, $_, $cc, 'c', $c_standard) } @headers);
my @public = map { "$src_dir/src/include/$_" } qw(t4_plugin.h t4.h);
none('the public ones also as C99', map { compile_problem($src_dir, $_, $cc, 'c', 'c99') } @public);
SKIP: {
    skip("no C++ compiler ($cxx); Debian package g++", 1)
        unless grep { -x "$_/$cxx" } split /:/, $ENV{PATH};
    none('and as C++11', map { compile_problem($src_dir, $_, $cxx, 'c++', 'c++11') } @public);
}

done_testing();
