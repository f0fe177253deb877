"""explain.py - shows the values behind a failed check, so that no test has to list them.

    # 745_merge.t:88: metric(server, "t4_connections") <= before + 10
    #   metric(server, "t4_connections") = 31.0
    #   before = 2.0

Calls cannot be repeated afterwards, because they may change the server or get another answer.
A Recorder therefore keeps their results while Python evaluates the condition. All other work
happens only after a failure.

SPDX-License-Identifier: Apache-2.0
"""

import os
import sys

# These are written in C, so the Recorder does not see them. They are safe to call again.
PURE = {"len", "abs", "int", "float", "count", "get", "getsize", "index", "find", "decode", "encode"}
VALUE_CHARACTERS = 1500


class Recorder:
    """Keeps the last result of each call that a function, its lambdas and its comprehensions make."""

    def __init__(self, frame):
        self.results = {}
        self.previous = sys.gettrace()
        self.code = {id(code) for code in expressions_of(frame.f_code)}
        sys.settrace(self.on_call)

    def on_call(self, frame, event, value):
        if frame.f_back is None or id(frame.f_back.f_code) not in self.code or frame.f_code.co_name[0] == "<":
            return None
        frame.f_trace_lines = False
        return self.on_return

    def on_return(self, frame, event, value):
        if event == "return":
            self.results[frame.f_back.f_code, frame.f_back.f_lasti] = value
        return self.on_return

    def stop(self):
        if sys.gettrace() == self.on_call:
            sys.settrace(self.previous)


def expressions_of(code):
    yield code
    for constant in code.co_consts:
        if isinstance(constant, type(code)) and constant.co_name[0] == "<":
            yield from expressions_of(constant)


def end_of(code, offset):
    """Returns the line and column at which the expression of an instruction ends."""
    _, line, _, column = list(code.co_positions())[offset // 2]
    return line, column


def show(value):
    """Keeps both ends of a long value, because the end of a log matters most."""
    text, half = repr(value), VALUE_CHARACTERS // 2
    return text if len(text) <= VALUE_CHARACTERS else "%s ... %s" % (text[:half], text[-half:])


def values(node, source, names, results):
    """Yields (text, value) for the parts of an expression whose values are known."""
    import ast

    def value_of(part):
        if isinstance(part, (ast.Call, ast.Attribute)) and (part.end_lineno, part.end_col_offset) in results:
            return results[part.end_lineno, part.end_col_offset]
        if isinstance(part, ast.Name):
            return eval(part.id, names)
        if isinstance(part, ast.Attribute):
            return getattr(value_of(part.value), part.attr)
        if isinstance(part, ast.Subscript):
            return value_of(part.value)[value_of(part.slice)]
        if isinstance(part, ast.Call) and not part.keywords:
            function = value_of(part.func)
            if isinstance(function, (type(len), type)) and function.__name__ in PURE:
                return function(*map(value_of, part.args))
        return ast.literal_eval(part)

    if isinstance(node, (ast.Call, ast.Name, ast.Attribute, ast.Subscript)):
        try:
            value = value_of(node)
        except Exception:  # never evaluated, or a variable of a comprehension
            pass
        else:
            if not callable(value) and type(value).__repr__ is not object.__repr__ and type(value) is not type(os):
                yield " ".join(ast.get_source_segment(source, node).split()), value
            if isinstance(node, ast.Attribute):
                return
    for child in ast.iter_child_nodes(node):
        if isinstance(node, ast.Call) and child is node.func and isinstance(child, ast.Attribute):
            child = child.value
        yield from values(child, source, names, results)


def explain(frame, results):
    """Returns lines about the first argument of the call that the frame is making."""
    import ast
    if frame.f_code.co_name == "ok":  # a test's own wrapper
        frame = frame.f_back
    place = "%s:%d" % (os.path.basename(frame.f_code.co_filename), frame.f_lineno)
    if not os.path.exists(frame.f_code.co_filename):
        return [place]
    with open(frame.f_code.co_filename, encoding="utf-8") as file:
        source = file.read()
    end = end_of(frame.f_code, frame.f_lasti)
    for node in ast.walk(ast.parse(source)):
        if isinstance(node, ast.Call) and node.args and (node.end_lineno, node.end_col_offset) == end:
            found = dict(values(node.args[0], source, {**frame.f_globals, **frame.f_locals},
                                {end_of(*call): value for call, value in results.items()}))
            return ["%s: %s" % (place, " ".join(ast.get_source_segment(source, node.args[0]).split())),
                    *("  %s = %s" % (text, show(value)) for text, value in found.items())]
    return [place]
