#!/usr/bin/env python3
"""003_error_text.t - no code decides by the wording of an error.

It finds searches in an error's text, and searches for English words in any text. Give the error a cause instead
(src/base/error.h). etcd's fixed texts are an interface, and etcd_error_in() matches them.

SPDX-License-Identifier: Apache-2.0
"""

import pathlib
import re
import sys

sys.path.insert(0, str(pathlib.Path(__file__).resolve().parents[1] / "lib"))

import t4test

TAP = t4test.Tap()
ROOT = pathlib.Path(t4test.SRC_DIR)
ARGUMENTS = r'\((?:"(?:\\.|[^"\\])*"|\([^()]*\)|[^()";])*\)'
SEARCH = re.compile(r"(?:str(?:case)?str|strn?(?:case)?cmp|memmem|sscanf|slice_(?:has_prefix|equal)|"
                    r"strings\.(?:Contains|HasPrefix|HasSuffix|Index|Cut|TrimPrefix))" + ARGUMENTS)
ERROR_TEXT = re.compile(r'\b(?:message|hint|why|reason|wire_text|Message|Detail|Error)\b|(?:failure|refusal)(?:\.|->)text|'
                        r'(?:HINT|ERROR)_MARK|"t4: |"[^",]*[a-z]{2} [a-z]{2}')
REPETITION = re.compile(r"strn?cmp\([^\"A-Z]*\)")  # compares two errors, to log only a new one
IN_SCRIPT = re.compile(r"\.(?:message|detail|hint|reason|title)\??\.(?:includes|starts[Ww]ith|ends[Ww]ith|match|indexOf|find)\(|"
                       r'(?:\.test\(|" in |" not in )\w+\.(?:message|detail|hint|reason|title)\b')
# file: (how many, why)
ALLOWED = {
    "src/api/client/client.c": (5, "gRPC tells only in words why it cannot connect, and whose limit a message exceeds"),
    "src/api/client/login.c": (1, "etcd's text"),
    "src/api/core/library.c": (1, "gRPC's log"),
    "src/api/rest/problems.c": (2, "cuts the hint off a summary"),
    "src/base/log.c": (1, "the key of a log line, not an error"),
    "src/base/settings/settings.c": (1, "a setting's range, not an error"),
    "src/cli/export_range.c": (1, "kine passes PostgreSQL's error on only in words"),
    "src/cli/output.c": (1, "the unit in a report's label, not an error"),
    "src/cli/script_call.c": (1, "prints the hint on a line of its own"),
    "src/cli/words.c": (1, "a flag's range, not an error"),
    "src/format/wire/etcd_error.c": (1, "etcd's texts"),
    "src/mirror/remote.c": (1, "kine tells only in words that it lacks a method"),
    "src/plugin/object/fate.c": (2, "the plugin interface has one status for all denials; 719 checks the words"),
    "src/service/conceal.c": (1, "redacts log lines and the reports of peers, which are only text"),
    "src/tools/check/engine_faults.c": (2, "checks that a plugin's message names the folder"),
    "src/tools/check/store.c": (2, "checks that a plugin's message has no secret"),
}


def searches(source, is_script=False):
    if is_script:
        return IN_SCRIPT.findall(source)
    return [call for call in SEARCH.findall(source) if ERROR_TEXT.search(call) and not REPETITION.fullmatch(call)]


TAP.ok(all(map(searches, ('strstr(e->message,\n text)', 'strncmp(text, "t4: ", 4)', 'memmem(p, n, "in use by", 9)',
                          'strings.Contains(err.Error(), "gone")'))) and searches('e.detail.includes("x")', True),
       "the rule finds examples")
FOUND = {str(path.relative_to(ROOT)): searches(path.read_text(), path.suffix in (".js", ".py"))
         for pattern in ("src/**/*.[ch]", "contrib/operator/*.go", "contrib/go/*.go", "contrib/python/t4/*.py", "console/*.js")
         for path in ROOT.glob(pattern) if not path.name.endswith("_test.go")}
TAP.equal({name: calls for name, calls in FOUND.items() if len(calls) != ALLOWED.get(name, (0,))[0]}, {},
          "only the listed places search the text of an error")
TAP.done()
