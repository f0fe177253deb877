#!/usr/bin/env python3
"""711_selectors.t - unmodified gRPC clients choose a branch, and never reach main by mistake.

SPDX-License-Identifier: Apache-2.0
"""

import os
import shutil
import socket
import stat
import subprocess
import sys
import tempfile
import threading

sys.path.insert(0, os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "lib"))

import grpc
import pki
import t4test
from clustertest import wait_for
from etcdclient import api
from gatewaytest import Gateway
from resttest import Rest
from selecttest import Selecting, end_of, who

TAP = t4test.Tap()
SERVING = 1


def header(*names):
    return [("t4-branch", name) for name in names]


def fork(server, name, **fields):
    """Returns the endpoints of a new branch whose key "who" is its name."""
    made = Rest(server).post("/branches", dict(fields, name=name))
    assert made.status == 201, made.body
    Rest(server, database=name).put("/keys/who", name.encode())
    return made["endpoints"]


def is_awake(server, name):
    with Gateway(server.port).open("/db/%s/metrics" % name, None, None, "GET") as response:
        return b"\nt4_revision " in response.read()


def members(client):
    return [list(member.clientURLs) for member in client.member_list().members]


def check_etcdctl(url, name, *flags):
    for version, binary in t4test.etcdctl_binaries()[-1:]:
        done = pki.run(binary, "--endpoints=" + url, "--command-timeout=20s", *flags, "get", "who")
        TAP.equal(done.stdout, "who\n%s\n" % name, "etcdctl %s reaches %s" % (version, name))


def addresses(server):
    main, port = "http://" + server.address, "http://127.0.0.1:%d" % t4test.free_port()
    (automatic,), chosen = fork(server, "auto"), fork(server, "port", listen=[port, "unix:mine.sock"])
    TAP.equal([who(url) for url in (main, automatic, *chosen)], ["main", "auto", "port", "port"], "an address selects its branch")
    check_etcdctl(automatic, "auto")
    check_etcdctl(port, "port")
    TAP.equal((members(Selecting(port)), members(Selecting(main, headers=header("auto"))), members(Selecting(main))),
              ([chosen], [[automatic]], [[main]]), "MemberList has the branch's own URLs")
    folder = os.path.dirname(automatic.removeprefix("unix://"))
    TAP.equal((len(automatic) <= len("unix://") + 107, stat.S_IMODE(os.lstat(folder).st_mode)), (True, 0o700),
              "a long data directory's sockets are in a short, private folder")
    TAP.equal([who(main, headers=header(*names)) for names in (["auto"], ["main"], ["nope"], [""], ["../x"], ["auto", "port"])],
              ["auto", "main", "NOT_FOUND"] + ["INVALID_ARGUMENT"] * 3, "a header selects a branch, or fails")
    TAP.equal([who(port, headers=header(name)) for name in ("port", "main", "auto")], ["port"] + ["INVALID_ARGUMENT"] * 2,
              "it cannot override an address")
    TAP.equal(end_of(Selecting(main, headers=header("nope")).watch_stream())[0], "NOT_FOUND", "streams fail in the same way")

    victim = os.path.join(server.directory, "file.sock")
    with open(victim, "w") as file:
        file.write("kept")
    for what, listen in (("a branch's port", port), ("the server's port", main), ("a branch's socket", automatic),
                         ("a public address", "0.0.0.0:%d" % t4test.free_port()), ("https:// without a certificate", "https://127.0.0.1:1"),
                         ("a socket in another folder", "unix:../lock.sock"), ("a file without .sock", "unix:lock")):
        made = Rest(server).post("/branches", {"name": "refused", "listen": [listen]})
        TAP.equal((made.status // 100, Rest(server).get("/branches/refused").status), (4, 404), "a fork at %s creates nothing" % what)
    details = [Rest(server).post("/branches", {"name": "refused", "listen": ["unix:" + path]})["detail"].replace(path, "")
               for path in (victim, server.directory + "/none/file.sock")]
    TAP.equal((details[0], os.path.getsize(victim)), (details[1], 4), "a chosen path neither replaces nor reveals a file")

    server.kill()
    with socket.create_server(("127.0.0.1", int(port.rsplit(":")[-1]))):
        server.start()
        wait_for("the warning", lambda: "cannot open an endpoint" in server.log())
        TAP.equal((who(main), who(automatic)), ("main", "auto"), "after a crash, a taken port stops nothing else")
    wait_for("the port", lambda: who(port) == "port")
    old = Selecting(port)
    old.who()
    Rest(server).delete("/branches/port", force=1)
    TAP.ok(old.who() in ("UNAVAILABLE", "NOT_FOUND") and not os.path.exists(chosen[1].removeprefix("unix://")),
           "unfork closes the addresses, and an old connection does not reach main")
    return folder


def sleeping(server):
    client = Selecting("http://" + server.address, headers=header("auto"))
    health = client.method("Health/Watch")(api.HealthCheckRequest(), metadata=client.headers, timeout=60)
    TAP.equal(next(health).status, SERVING, "Health/Watch answers for a branch")
    wait_for("sleep", lambda: not is_awake(server, "auto"))
    TAP.equal((client.call("Health/Check", api.HealthCheckRequest()).status, is_awake(server, "auto")), (SERVING, False),
              "health checks neither keep it awake nor wake it")
    health.cancel()
    stream = client.watch_stream()
    for number in range(1, 21):
        stream.create(b"w", watch_id=number)
    client.begin("KV/Range", api.RangeRequest(key=b"who")).cancel()
    puts = [client.begin("KV/Put", api.PutRequest(key=b"k%d" % i, value=bytes(5000))) for i in range(20)]
    TAP.equal([stream.next().watch_id for _ in range(20)], list(range(1, 21)), "a stream that wakes it keeps its order")
    TAP.equal(len({put.result().header.revision for put in puts}), 20, "and the calls that waited are served")
    stream.cancel()


def closing(server):
    fork(server, "busy")
    client = Selecting("http://" + server.address, headers=header("busy"))
    watch, keepalive = client.watch_stream(), client.keep_alive()
    watch.created(b"w")
    lease = client.lease_grant(100).ID
    keepalive.ask(lease)
    client.call("Lock/Lock", api.LockRequest(name=b"l", lease=lease))
    waiter = client.begin("Lock/Lock", api.LockRequest(name=b"l", lease=client.lease_grant(100).ID))
    wait_for("the waiter", lambda: client.prefix(b"l/").count == 2)
    other = Selecting("http://" + server.address).watch_stream()
    other.created(b"w")

    deaf, ends = Selecting("http://" + server.address, headers=header("busy")), threading.Event()

    def requests():
        yield api.WatchRequest(create_request=api.WatchCreateRequest(key=b"big"))
        ends.wait()

    unread = deaf.method("Watch/Watch")(requests(), metadata=deaf.headers)
    next(unread)
    for _ in range(16):
        client.put(b"big", bytes(1 << 20))
    TAP.equal(Rest(server).delete("/branches/busy", force=1).status, 204, "a client that does not read cannot keep a branch open")
    no_leader = ("UNAVAILABLE", "etcdserver: no leader")
    stopped = ("UNAVAILABLE", "etcdserver: server stopped")  # etcd's client resumes no watch after "no leader"
    TAP.equal((end_of(watch), end_of(keepalive), waiter.exception().details()), (stopped, no_leader, no_leader[1]),
              "its streams end so that clients resume")
    try:
        for _ in unread:
            pass
    except grpc.RpcError as error:
        TAP.equal((error.code().name, error.details()), stopped, "even that client's, once it reads")
    ends.set()
    Rest(server).put("/keys/w", b"1")
    TAP.equal(len(other.events(1)), 1, "main's streams go on")


def behind_nginx(server):
    nginx = shutil.which("nginx", path=t4test.BUILD_DIR + "/nginx/usr/sbin:/usr/sbin")
    if nginx is None:
        TAP.skip("no nginx; contrib/quickstart check-more unpacks it")
        return
    with open(os.path.join(t4test.SRC_DIR, "sql-like-docs/guide/branches.md")) as page:
        guide = page.read().split("```nginx\n")[1].split("```")[0]
    locations = {t4test.free_port(): text for text in (guide, "location / { grpc_pass grpc://t4_servers; }")}
    with open(os.path.join(server.directory, "nginx.conf"), "w") as file:
        file.write("daemon off; master_process off; pid nginx.pid; events {} http { access_log off; %s upstream t4_servers { server %s; } %s }" % (
            "".join("%s_temp_path nginx;" % kind for kind in ("client_body", "proxy", "fastcgi", "uwsgi", "scgi")), server.address,
            "".join("server { listen 127.0.0.1:%d http2; %s }" % each for each in locations.items())))
    with subprocess.Popen([nginx, "-p", server.directory, "-e", "nginx.log", "-c", file.name]) as proxy:
        try:
            wait_for("nginx", lambda: os.path.exists(os.path.join(server.directory, "nginx.pid")))
            TAP.equal([who("http://127.0.0.1:%d" % port, host) for port in locations for host in ("host.db.test", "db.test")],
                      ["host", "main"] + ["INVALID_ARGUMENT"] * 2, "nginx works with the guide's setting, and its default does not reach main")
        finally:
            proxy.kill()


def pod_names():
    """As the chart starts a server."""
    with tempfile.TemporaryDirectory() as folder, t4test.T4(
            ["--database-domain=db.test", "--host-whitelist=*", "--advertise-client-urls=http://t4-0.t4-headless.db.svc.cluster.local:1"]) as server:
        plain, unix = "http://" + server.address, "unix://%s/t4.sock" % folder
        server.options.append("--listen=%s,%s" % (server.address, unix))
        Rest(server.start()).put("/keys/who", b"main")
        TAP.equal([who(plain, host) for host in ("t4", "t4.db.svc", "t4-headless.db", "t4-12.t4-headless.db.svc.cluster.local", "t4.other")],
                  ["main"] * 4 + ["INVALID_ARGUMENT"], "the chart's Services and pods reach main")
        TAP.equal([who(unix, host) for host in (None, "t4.sock", "upstream")], ["main", "main", "INVALID_ARGUMENT"], "so does a socket's name")
        check_etcdctl(unix, "main")
        server.stop()
        server.options.append("--main-hosts=*")
        server.start()
        TAP.equal(who(plain, "upstream"), "main", "--main-hosts=* accepts every name")


def names(server):
    plain, port = "http://" + server.address, "127.0.0.1:%d" % t4test.free_port()
    Rest(server).put("/keys/who", b"main")
    TAP.equal(fork(server, "host"), ["http://host.db.test:%d" % server.port, "https://host.db.test:%d" % server.tls],
              "with a domain, a fork's endpoints are host names")
    fork(server, "bound", certificate_names=["job", "t4-bound-job"], listen=[port])
    TAP.equal([who(plain, host) for host in ("host.db.test:1", "HOST.db.test.", "main.db.test", "db.test", "host.other.test", "nope.db.test")],
              ["host", "host", "main", "main", "INVALID_ARGUMENT", "NOT_FOUND"], ":authority selects below the domain")
    own = ("localhost:1", "192.0.2.1:1", "[2001:db8::1]:1", socket.gethostname(), "Balancer.test", "listed.db.test")
    TAP.equal([who(plain, host) for host in own], ["main"] * len(own), "addresses, own names and --main-hosts reach main")
    TAP.equal([who(plain, "upstream", headers=[("x-forwarded-host", host)]) for host in ("host.db.test, proxy", "balancer.test", "other.test")],
              ["host", "main", "INVALID_ARGUMENT"], "x-forwarded-host counts in place of a rewritten host")
    TAP.equal((who(plain, "upstream", headers=header("main")), Selecting(plain, "upstream").call("Health/Check", api.HealthCheckRequest()).status),
              ("main", SERVING), "a foreign host may ask for main by name, and check the health")
    behind_nginx(server)
    TAP.equal((fork(server, "v1.2")[0][:5], who(plain, "v1.2.db.test"), who(plain, "www.host.db.test")), ("unix:", "v1.2", "NOT_FOUND"),
              "a host with more labels does not reach main")
    TAP.equal([who(server.url, host, "client", headers) for host, headers in (
        ("host.db.test", ()), (None, header("host")), ("nope.db.test", ()), ("host.db.test", header("main")))],
        ["host", "host", "NOT_FOUND", "INVALID_ARGUMENT"], "with TLS too, by t4 cert's wildcard; main's certificate works there")
    connect = ["curl", "-sS", "--cacert", "ca.pem", "--cert", "client.pem", "--key", "client.key", "--connect-to", "::127.0.0.1:",
               "https://host.db.test:%d/t4/v1/keys/who" % server.tls, "-H"]
    TAP.ok('"host"' in pki.run(*connect, "Host: localhost").stdout and "TLS server name" in pki.run(*connect, "Host: bound.db.test").stdout,
           "the TLS server name selects by itself, and the host cannot override it")
    TAP.equal([pki.run(*connect, "Host: " + host, "-H", "Sec-Fetch-Site: none", "-w", "%{http_code}").stdout[-3:]
               for host in ("host.db.test", "bound.db.test", "main.db.test", "db.test")], ["200", "421", "421", "421"],
              "a browser that reuses the connection for another host is told to connect again")
    TAP.equal([who(server.url, host, "job", headers) for host, headers in ((None, ()), (None, header("main")), ("host.db.test", ()))],
              ["bound", "INVALID_ARGUMENT", "INVALID_ARGUMENT"], "a bound certificate reaches only its branch")
    check_etcdctl(server.url, "bound", "--cacert=ca.pem", *pki.identity("job"))
    TAP.equal((who("https://" + port, None, "client"), who("https://" + port), who("http://" + port)), ("bound", "UNAVAILABLE", "UNAVAILABLE"),
              "an own port requires TLS and a certificate, as the server's does")
    TAP.equal([Rest(server).post("/branches", {"name": "refused", "certificate_names": [name]}).status // 100 for name in ("job", "root")],
              [4, 4], "a name cannot be bound twice, and root not at all")
    old = Selecting(server.url, None, "job")
    old.who()
    TAP.equal(who(server.url, None, "strict"), "bound", "a name that begins with t4-bound- reaches its branch")
    Rest(server).delete("/branches/bound", force=1)
    TAP.equal(old.who(), "NOT_FOUND", "a connection whose certificate has lost its branch does not reach main")
    TAP.equal([who(server.url, None, "strict", headers) for headers in ((), header("main"), header("host"))], ["UNAVAILABLE"] * 3,
              "with t4-bound-, neither does a new connection")
    TAP.equal(who(server.url, None, "job"), "UNAVAILABLE", "nor with any other name that was once bound")
    fork(server, "again", certificate_names=["job"])
    TAP.equal(who(server.url, None, "job"), "again", "such a name can be bound again")
    Rest(server).delete("/branches/again", force=1)


SERVER = t4test.T4(["--sleep-after=300ms"])
SERVER.data_dir += "-" + "long" * 25
with SERVER.start():
    Rest(SERVER).put("/keys/who", b"main")
    SOCKETS = addresses(SERVER)
    sleeping(SERVER)
    closing(SERVER)
    STREAM = Selecting("http://" + SERVER.address, headers=header("auto")).watch_stream()
    STREAM.created(b"w")
    TAP.equal((SERVER.stop(), end_of(STREAM)[0], os.path.exists(SOCKETS)), (0, "UNAVAILABLE", False),
              "a stop ends a branch's streams, and removes its sockets")

if t4test.transport() == "own":
    pod_names()
    pki.cert("--host=*.db.test")
    pki.cert("--client=job")
    pki.issue("strict", subject="/CN=t4-bound-job")
    with pki.T4(["--database-domain=db.test", "--main-hosts=balancer.test,listed.db.test", "--trusted-ca-file=" + pki.path("ca.pem")]).start() as SERVER:
        names(SERVER)
        SERVER.stop()
        SERVER.options.append("--serve-branches=false")
        SERVER.start()
        TAP.equal((who(SERVER.url, "host.db.test", "client"), who(SERVER.url, None, "client", header("host"))), ("main", "FAILED_PRECONDITION"),
                  "on a server that serves no branches, host names select nothing, and the header fails")
        TAP.equal(who(SERVER.url, None, "strict"), "UNAVAILABLE", "a server that knows no binding refuses t4-bound- too")
        SERVER.stop()
        SERVER.options = [option for option in SERVER.options if not option.startswith(("--serve-branches", "--database-domain"))]
        SERVER.start()
        TAP.equal([who(SERVER.url, None, name) for name in ("job", "strict")], ["UNAVAILABLE"] * 2, "the names stay refused without those flags")
        SERVER.stop()
        for copy in ("bound-names", "store/probe+/bound-names"):
            os.unlink(os.path.join(SERVER.data_dir, copy))
        SERVER.start()
        TAP.equal(who(SERVER.url, None, "strict"), "main", "if none was ever bound, t4-bound- is then an ordinary name")
TAP.ok("does not see host names" in pki.t4("run", "--grpc-transport=core", "--database-domain=db.test").stdout,
       "gRPC's C core is refused a domain, which it would ignore")
TAP.done()
