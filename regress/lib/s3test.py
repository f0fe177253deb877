"""s3test.py - helpers for the s3:// tests: run the tool, check its responses and exit status,
expect refusals, and search all output for secrets.

Entry points: Tool, expect(), opened(), settings(), words(), leaked().  Belongs to one thread.

SPDX-License-Identifier: Apache-2.0
"""

import gcs_servers
import object_servers as servers
import t4test

TAP = t4test.Tap()
PRINTED = []  # everything that any tool has printed
SECRETS = (servers.SECRET, "wr0ng/secret", "temporary/secret", "temporary/token", "identity+token",
           "forged/secret-identity", "secret-in-url", "container/token", "forged/container-token")


def words(answer):
    return dict(word.split("=", 1) for word in answer.split()[1:] if "=" in word)


class Tool(gcs_servers.Tool):
    def status(self, command, seconds=servers.SECONDS):
        return self.run(command, seconds).split(" ", 1)[0]

    def close(self):
        status = super().close()
        PRINTED.extend(self.everything)
        TAP.ok(status == 0, "the tool exited cleanly and freed all memory", *self.everything[-5:])
        return status


def settings(server, secret=servers.SECRET, *more):
    return ["s3.endpoint=" + server.url, "s3.access_key_id=" + servers.ID,
            "s3.secret_access_key=" + secret] + list(more)


def expect(tool, command, status, name, *parts):
    """Checks that the command's reply has this status and contains these parts."""
    answer = tool.run(command)
    TAP.ok(answer.split(" ", 1)[0] == status and all(part in answer for part in parts), name,
           "%s: %s" % (command, answer), "want: %s %s" % (status, parts))
    return answer


def opened(url, options, environment, name, *parts):
    """Checks that opening fails with a message that contains these parts."""
    tool = gcs_servers.Tool(url, options, environment)
    tool.close()
    PRINTED.extend(tool.everything)
    TAP.ok(tool.opened.startswith("INVALID") and all(part in tool.opened for part in parts), name,
           tool.opened)


def leaked():
    """Returns the printed lines that contain a secret."""
    return [line for line in PRINTED for secret in SECRETS if secret in line]
