"""layout.py - what a C header compiles into a program: constants, and sizes and offsets in structs.

SPDX-License-Identifier: Apache-2.0
"""

import os
import re
import subprocess
import tempfile


def members(body):
    """The names of a struct's members, in their order."""
    for part in body.split(";"):
        function = re.search(r"\(\*(\w+)\)", part)
        if function:
            yield function.group(1)
        elif part.strip():
            for name in part.split(","):
                yield re.search(r"(\w+)(\[\w+\])?\s*$", name).group(1)


def facts(header, structs, *compiler_flags):
    """Returns {"what": number} for the header's text."""
    plain = re.sub(r"/\*.*?\*/", "", header, flags=re.S)
    lines = ['P("sizeof(void *)", sizeof(void *))']
    for name in structs:
        body = re.search(r"struct %s \{(.*?)\n\}" % name, plain, re.S)
        if body is None:
            raise AssertionError("struct %s is not there" % name)
        lines.append('P("%s", sizeof(struct %s))' % (name, name))
        lines += ['P("%s.%s", offsetof(struct %s, %s) * 1000 + sizeof(((struct %s *)0)->%s))' %
                  (name, m, name, m, name, m) for m in members(body.group(1))]
    constants = re.findall(r"^#define (T4_[A-Z0-9_]+) +(?:\d|\(-\d)", plain, re.M)
    constants += re.findall(r"^ +(T4_[A-Z]\w*) = ", plain, re.M)
    for name in constants:
        lines.append('P("%s", %s)' % (name, name))
    with tempfile.TemporaryDirectory(prefix="t4-layout-") as folder:
        with open(os.path.join(folder, "header.h"), "w") as out:
            out.write(header)
        source, program = os.path.join(folder, "facts.c"), os.path.join(folder, "facts")
        with open(source, "w") as out:
            out.write('#include <stdio.h>\n#include "header.h"\n'
                      '#define P(name, n) printf("%%s %%lld\\n", name, (long long)(n));\n'
                      "int main(void) { %s return 0; }\n" % "\n".join(lines))
        subprocess.run(["cc", *compiler_flags, "-o", program, source], check=True)
        text = subprocess.run([program], stdout=subprocess.PIPE, text=True, check=True).stdout
    found = {}
    for line in text.splitlines():
        what, number = line.rsplit(" ", 1)
        if "." in what: # an offset and a size
            number = "%d %d" % divmod(int(number), 1000)
        found[what] = number
    return found
