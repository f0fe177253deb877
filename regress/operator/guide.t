#!/usr/bin/env python3
"""guide.t - the operator's guide on a real node.  Run make check-operator.

SPDX-License-Identifier: Apache-2.0
"""

import os
import sys

sys.path.insert(0, os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "lib"))

import nodetest as node
import t4test
from deploytest import commands, example
from nodetest import Scenario, Witness, get, inline, kubectl, sh, until

TAP = t4test.Tap()
PAGE = "operator.md"


def ready(name):
    """Waits for a Database, and returns the flags for its Secret."""
    kubectl("-nshop", "wait", "--for=condition=Ready", "database/" + name, "--timeout=10m")
    data = node.secret("-nshop", name + "-t4")
    return ["--endpoints=" + data["endpoints"], *node.tls_flags(data)]


def create(database):
    node.apply(database)
    return ready(database["metadata"]["name"])


def install_operator():
    sh("\n".join(commands("Install", 1, PAGE)))
    kubectl("rollout", "status", "deployment/t4-operator", "--timeout=10m")


def remove_operator():
    sh(inline("Removing the operator", "kubectl delete", PAGE))
    until("the operator's end", lambda: "t4-operator" not in kubectl("get", "pods"))


def install_fleets():
    node.save("image-and-credentials.yaml", {"image": {"repository": "registry.example.com/t4"}, "s3": node.three_servers()["s3"]})
    values, script = example("Fleets", page=PAGE), commands("Fleets", page=PAGE)
    node.save("a.yaml", values)
    sh("\n".join(script))
    values["s3"]["prefix"] = "fleets/b"
    node.save("b.yaml", values)
    sh(script[-1].replace("t4-a", "t4-b").replace("a.yaml", "b.yaml"))
    TAP.ok(until("both fleets", lambda: sh(inline("Fleets", "kubectl -n t4-system get", PAGE)).count("True") == 2), "two fleets are ready")


def await_fleet(name):
    for state in ("jsonpath={.status.fleet}=" + name, "condition=Progressing=False"):
        kubectl("-nshop", "wait", "--for=" + state, "database/blue", "database/rehearsal", "--timeout=10m")


def belongings():
    return {each["metadata"]["uid"] for namespace in ("t4-system", "shop")
            for each in get("-n", namespace, "statefulsets,pvc,secrets,services,fleets,databases")["items"]}


with Scenario(TAP, "t4-system", create=False):
    node.push("t4-operator:" + node.VERSION)
    node.save("kustomization.yaml", example("Install", page=PAGE))
    install_operator()
    install_fleets()
    kubectl("create", "namespace", "shop")
    blue = create(example("The Kubernetes operator", page=PAGE))
    command, header, _ = commands("The Kubernetes operator", page=PAGE)
    shown = sh(command.removeprefix("$ "))
    TAP.ok(shown.splitlines()[0].split() == header.split() and "t4-a" in shown, "the first example shows what the guide shows", shown)
    node.client("put", "k", "parent", *blue)
    kubectl("-nshop", "annotate", "secret/blue-t4", "example.com/other=kept")

    with Witness(TAP, *blue) as tenant:
        wanted = example("Branches", page=PAGE)
        wanted["spec"]["branch"]["time"] = sh("date -u +%FT%TZ").strip()
        rehearsal = create(wanted)
        TAP.equal(node.client("get", "k", *rehearsal), "k\nparent\n", "the guide's branch has its parent's data")
        node.client("put", "k", "branch", *rehearsal)
        with Witness(TAP, *rehearsal) as branch:
            move, = commands("Moving to another fleet", page=PAGE)
            sh(move)
            await_fleet("t4-b")
            tenant.check("a move to another fleet")
            branch.check("the branch moves too")

            before = belongings()
            remove_operator()
            TAP.equal(before - belongings(), set(), "removing the operator leaves fleets, volumes, Databases, Secrets and Services")
            tenant.check("no operator")
            sh(move.replace("t4-b", "t4-a"))
            install_operator()
            await_fleet("t4-a")
            tenant.check("a new operator moves it back")
            branch.check("and its branch")

    TAP.equal(get("-nshop", "secret/blue-t4")["metadata"]["annotations"]["example.com/other"], "kept", "another controller's annotation stays")
    kubectl("-nshop", "delete", "database", "rehearsal", "blue", "--timeout=10m")
    TAP.ok(until("the Secrets' end", lambda: not get("-nshop", "secrets")["items"]), "deleting the objects deletes their Secrets")
    TAP.equal(node.client("get", "k", *create(example("Deleting and adopting", page=PAGE))), "k\nparent\n", "another adopts the data")

    node.define("kamaji.clastix.io/v1alpha1", "DataStore", "Cluster")
    kubectl("apply", "-f", inline("Kamaji", "contrib/", PAGE))
    create(example("Kamaji", page=PAGE))
    TAP.ok(kubectl("wait", "--for=create", "datastore/shop.red", "--timeout=5m"), "the example for Kamaji gets its DataStore")

    kubectl("-nshop", "delete", "databases", "--all", "--timeout=10m")
    sh("helm uninstall t4-a t4-b")
    remove_operator()
    sh(commands("Removing the operator", page=PAGE)[0] + " --timeout=10m")
    TAP.ok("t4" not in kubectl("get", "namespaces,crds", "-oname"), "the guide's steps remove everything")
TAP.done()
