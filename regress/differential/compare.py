"""compare.py - compares two servers' responses field by field, allowing for known exceptions.

It translates the ids that servers choose (cluster, member, leases), sorts whatever etcd leaves
unordered, lists the fields that differ, and applies exceptions.txt.

Entry points: Ids, Exceptions, normalise(), differences().

SPDX-License-Identifier: Apache-2.0
"""

import fnmatch
import functools
import re

from etcdclient import api

_SORTED_BY = {1: "version", 2: "create_revision", 3: "mod_revision", 4: "value"}


class Failure:
    """A response that is an error status."""

    def __init__(self, code, text):
        self.code = code
        self.text = text

    def __str__(self):
        return "error %s: %s" % (self.code, self.text)


# ---- ids --------------------------------------------------------------------------------------

class Ids:
    """Maps the ids that each server chooses for itself to the subject's.

    Throughout the test, requests and responses use the reference's ids.  to_subject() and
    from_subject() translate them on the way to and from the subject.
    """

    def __init__(self):
        self.subject_leases = {}
        self.reference_leases = {}
        self.identity = {}
        self.subject_members = {}       # the only member's id, and peer URL without its scheme
        self.reference_members = {}

    def learn_lease(self, reference, subject):
        self.subject_leases[reference] = subject
        self.reference_leases[subject] = reference

    def learn_identity(self, reference, subject):
        """Learns the ids from the first responses' headers.  They hold for the whole run."""
        for field in ("cluster_id", "member_id"):
            self.identity[field] = (getattr(reference, field), getattr(subject, field))

    def learn_member(self, reference, subject):
        for one, other in ((reference.ID, subject.ID),
                           (reference.peerURLs[0][4:], subject.peerURLs[0][4:])):
            self.subject_members[one] = other
            self.reference_members[other] = one

    def to_subject(self, message):
        return _translate(message, self.subject_leases, {}, self.subject_members)

    def from_subject(self, message):
        return _translate(message, self.reference_leases, self.identity,
                          self.reference_members)


def _translate(message, leases, identity, members):
    if not leases and not identity and not members:
        return message
    copy = type(message)()
    copy.CopyFrom(message)
    _rewrite(copy, leases, identity, members)
    return copy


@functools.cache
def _is_map(field):
    return field.type == field.TYPE_MESSAGE and field.message_type.GetOptions().map_entry


def _rewrite(message, leases, identity, members):
    if type(message) is api.KeyValue:  # most messages are, and this is much faster
        if message.lease in leases:
            message.lease = leases[message.lease]
        return
    of_lease = message.DESCRIPTOR.name.startswith("Lease")
    of_member = message.DESCRIPTOR.name.startswith(("Member", "MoveLeader"))
    for field, value in message.ListFields():
        if _is_map(field):
            continue    # Health/List has no ids
        if field.type == field.TYPE_MESSAGE:
            for part in value if field.is_repeated else [value]:
                _rewrite(part, leases, identity, members)
        elif field.name == "lease" or (field.name == "ID" and of_lease):
            if value in leases:
                setattr(message, field.name, leases[value])
        elif field.name == "peerURLs":
            for one, other in members.items():
                if isinstance(one, str):
                    value[:] = [url.replace(one, other) for url in value]
        elif of_member and field.name in ("ID", "targetID"):
            setattr(message, field.name, members.get(value, value))
        elif field.name in identity and identity[field.name][1] == value:
            setattr(message, field.name, identity[field.name][0])


# ---- what the API leaves open -----------------------------------------------------------------

def normalise(request, answer):
    """Sorts, in place, the parts whose order etcd does not promise."""
    if isinstance(request, api.RangeRequest):
        _normalise_range(request, answer)
    elif isinstance(request, api.TxnRequest):
        branch = request.success if answer.succeeded else request.failure
        for operation, result in zip(branch, answer.responses):
            kind = operation.WhichOneof("request")
            kind_of_result = result.WhichOneof("response")
            if kind and kind_of_result == kind.replace("request", "response"):
                normalise(getattr(operation, kind), getattr(result, kind_of_result))
    elif isinstance(request, api.LeaseTimeToLiveRequest):
        answer.keys.sort()
    elif isinstance(request, api.AlarmRequest):
        answer.alarms.sort(key=lambda alarm: (alarm.memberID, alarm.alarm))
    elif isinstance(request, api.StatusRequest):
        answer.errors.sort()


def _normalise_range(request, answer):
    """Sorts ties by key.  If a limit cuts through a group of ties, any of them may appear, so only
    the sort value of the last group is kept."""
    by = _SORTED_BY.get(request.sort_target)
    if by is None or not answer.kvs:
        return
    cut = 0 < request.limit and answer.more
    if by == "value" and request.keys_only:
        # The sort value is not in the response.
        kvs = sorted(answer.kvs, key=lambda kv: kv.key)
        groups = [[api.KeyValue() for _ in kvs] if cut else kvs]
    else:
        groups = []
        for kv in answer.kvs:
            if groups and getattr(groups[-1][0], by) == getattr(kv, by):
                groups[-1].append(kv)
            else:
                groups.append([kv])
        for group in groups:
            group.sort(key=lambda kv: kv.key)
        if cut:
            groups[-1] = [api.KeyValue(**{by: getattr(kv, by)}) for kv in groups[-1]]
    ordered = api.RangeResponse(kvs=[kv for group in groups for kv in group])
    del answer.kvs[:]
    answer.kvs.extend(ordered.kvs)


# ---- comparing --------------------------------------------------------------------------------

def differences(reference, subject):
    """Returns [(path, reference's value, subject's value)] for every field that differs."""
    if isinstance(reference, Failure) or isinstance(subject, Failure):
        if not (isinstance(reference, Failure) and isinstance(subject, Failure)):
            return [("status", _brief(reference), _brief(subject))]
        found = []
        if reference.code != subject.code:
            found.append(("status.code", reference.code, subject.code))
        if reference.text != subject.text:
            found.append(("status.text", reference.text, subject.text))
        return found
    if reference == subject:
        return []
    found = []
    _compare("", reference, subject, found)
    return found


def _brief(answer):
    return str(answer) if isinstance(answer, Failure) else "OK"


def _compare(path, reference, subject, found):
    for oneof in reference.DESCRIPTOR.oneofs:
        names = [message.WhichOneof(oneof.name) for message in (reference, subject)]
        if names[0] != names[1]:
            found.append((path + oneof.name, names[0], names[1]))
    for field in reference.DESCRIPTOR.fields:
        here = path + field.name
        one, other = getattr(reference, field.name), getattr(subject, field.name)
        message = field.type == field.TYPE_MESSAGE
        if _is_map(field):
            one, other = ({key: str(entries[key]) for key in entries} for entries in (one, other))
            if one != other:
                found.append((here, one, other))
        elif field.is_repeated:
            if len(one) != len(other):
                found.append((here + ".length", len(one), len(other)))
            for index, (left, right) in enumerate(zip(one, other)):
                there = "%s[%d]" % (here, index)
                if left == right:
                    continue
                if message:
                    _compare(there + ".", left, right, found)
                else:
                    found.append((there, left, right))
        elif message:
            present = reference.HasField(field.name), subject.HasField(field.name)
            if present[0] != present[1]:
                found.append((here + ".present", present[0], present[1]))
            elif present[0]:
                _compare(here + ".", one, other, found)
        elif one != other:
            found.append((here, one, other))


# ---- exceptions -------------------------------------------------------------------------------

class Exception_:
    def __init__(self, line):
        parts = [part.strip() for part in line.split("|")]
        if len(parts) != 6 or not parts[5]:
            raise ValueError("exceptions.txt: six columns are needed, reason last: " + line)
        (self.version, self.name, self.contains, self.path, self.rule, self.reason) = parts
        self.line = line
        self.used = 0
        if self.rule.split()[0] not in ("ignore", "nonzero", "zero", "within", "text", "subject",
                                        "avoid", "sequence"):
            raise ValueError("exceptions.txt: unknown rule: " + line)

    def excuses(self, name, request, difference):
        path, reference, subject = difference
        if not fnmatch.fnmatchcase(name, self.name):
            return False
        if not fnmatch.fnmatchcase(re.sub(r"\[\d+\]", "", path), self.path):
            return False
        if self.contains and not re.search(self.contains, str(request)):
            return False
        rule, _, argument = self.rule.partition(" ")
        if rule == "ignore":
            return True
        if rule == "nonzero":
            return bool(reference) and bool(subject)
        if rule == "zero":
            return not reference or not subject
        if rule == "within":
            return abs(reference - subject) <= int(argument)
        if rule == "text":
            return re.search(argument, subject) is not None
        if rule == "subject":
            return re.search(argument, str(subject)) is not None
        return False


class Exceptions:
    """The tolerated differences, from exceptions.txt, for one version of the reference."""

    def __init__(self, path, version):
        self.lines = []
        self.avoided = set()
        self.sequences = set()
        with open(path) as text:
            for line in text:
                line = line.rstrip("\n")
                if not line.strip() or line.startswith("#"):
                    continue
                exception = Exception_(line)
                if not fnmatch.fnmatchcase(version, exception.version):
                    continue
                if exception.rule.startswith("avoid "):
                    self.avoided.add(exception.rule.split()[1])
                elif exception.rule.startswith("sequence "):
                    self.sequences.add(exception.rule.split()[1])
                else:
                    self.lines.append(exception)

    def remaining(self, name, request, found):
        """Returns the differences that no exception covers."""
        left = []
        for difference in found:
            for exception in self.lines:
                if exception.excuses(name, request, difference):
                    exception.used += 1
                    break
            else:
                left.append(difference)
        return left
