"""chart.py - the Helm chart accepts the baseline's values, and they keep their effect.

The archive has the chart's schema and default values.  chart.txt has what the values in sites.yaml render to.

SPDX-License-Identifier: Apache-2.0
"""

import json
import re
import shutil
import sys

import deploytest
import installed_t4
import yaml
from baseline import BASELINE, HERE
from installed_t4 import compare, none_gone, pack, unpack

sys.path.append(str(HERE.parent / "rest"))
from changes import narrowed

SITES = yaml.safe_load((HERE / "sites.yaml").read_text())


def freeze(_release, folder):
    (folder / "chart").mkdir()
    for name in ("values.yaml", "values.schema.json"):
        shutil.copy(installed_t4.SOURCE / "contrib/helm" / name, folder / "chart")
    pack(BASELINE, "chart", folder)


def rules(schema):
    return {" ".join(one["rule"].split()) for one in schema.get("x-kubernetes-validations", ())}


def has_new_rule(old, new):
    """A rule in CEL that names a new field is taken to be about that field."""
    added = set(new.get("properties", ())) - set(old.get("properties", ()))
    return any(not added & set(re.findall(r"self\.(\w+)", rule)) for rule in rules(new) - rules(old))


def refused(where, old, new):
    """Yields the values for which the new schema accepts less than the old one."""
    if narrowed(old, new) or has_new_rule(old, new) or not set(old.get("enum", ())) <= set(new.get("enum", old.get("enum", ()))):
        yield where
    for name, inner in old.get("properties", {}).items():
        if name in new.get("properties", {}):
            yield from refused(where + "." + name, inner, new["properties"][name])
        else:
            yield where + "." + name
    for name in ("items", "additionalProperties"):
        if isinstance(old.get(name), dict) and isinstance(new.get(name), dict):
            yield from refused(where + "[]", old[name], new[name])


def leaves(value, at=""):
    if isinstance(value, dict):
        return [leaf for key, inner in value.items() for leaf in leaves(inner, at + "." + key)]
    if isinstance(value, list):
        return [leaf for inner in value for leaf in leaves(inner, at + "[]")]
    return [(at, value)]


def effects(site, values):
    """Each object of an existing release, and where each value lands. Values are marked by "my" or by the digits 77."""
    for name, rendered in deploytest.render(values, "--is-upgrade").items():
        yield "%s: %s" % (site, name)
        for at, value in leaves(rendered):
            # Kubernetes refuses an upgrade that changes a selector.
            if "\n" not in str(value) and ("my" in str(value) or "77" in str(value) or ".selector." in at
                                           or ".containers[].args" in at):
                yield "%s %s %s" % (rendered["kind"], at, value)


def check(tap, folder):
    deploytest.CHART = installed_t4.SOURCE / "contrib/helm"
    schema = json.loads((deploytest.CHART / "values.schema.json").read_text())
    place = unpack(BASELINE / "chart.tar.xz", folder)
    none_gone(tap, refused("", json.loads((place / "values.schema.json").read_text()), schema), "the chart's schema accepts all values")
    if not shutil.which("helm"):
        tap.skip("helm is missing: see regress/deploy/README.md")
        return
    done = deploytest.template(yaml.safe_load((place / "values.yaml").read_text()))
    tap.ok(done.returncode == 0, "a copy of its values.yaml renders", done.stderr)
    compare(tap, "chart.txt", {line for site, values in SITES.items() for line in effects(site, values)},
            "effects of the chart's values")
