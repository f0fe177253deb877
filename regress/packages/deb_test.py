#!/usr/bin/env python3
"""deb_test.py - installs, runs, upgrades, purges and rebuilds the packages in a fresh Debian.

SPDX-License-Identifier: Apache-2.0
"""

from packagetest import APT, BUILD, HOST, SRC, TAP, VERSION, add_toolchain, booted, fresh_debian, need

INSTALL = APT + "install /srv/new/*.deb"
GET = "t4 get greeting"


def copy_packages(root):
    """The old packages are the new ones with a lower version."""
    HOST.run(f"""cd {root}/srv; mkdir new old source; cp {BUILD}/*_{VERSION}_*.deb new
        for deb in new/*; do
            dpkg-deb -R $deb unpacked
            sed -Ei 's/(Version:|libt4-0 .>?=) {VERSION}/&~old/' unpacked/DEBIAN/control
            dpkg-deb -Znone -b unpacked old; rm -r unpacked
        done
        cd {SRC}; git ls-files -co --exclude-standard | tar -cT- | tar -xC {root}/srv/source""")


def first_install(debian):
    debian.check("the server runs after the installation",
                 APT + "install /srv/old/*.deb; t4 put greeting hello; systemctl is-enabled t4")
    debian.check("it runs as the user t4", "stat -c user=%U /proc/$(systemctl show -P MainPID t4)", "user=t4")
    debian.check("other users cannot read the data, settings or keys",
                 "stat -c '%a %G' /var/lib/t4 /etc/default/t4 /etc/t4", "700 t4\n640 t4\n750 t4")
    debian.check("the manual and the completions are installed", """cd /usr/share
        ls man/man1/t4.1.gz doc/t4/guide/install.md bash-completion/completions/t4 \
           zsh/vendor-completions/_t4 fish/vendor_completions.d/t4.fish""")
    debian.check("the server knows every variable in /etc/default/t4", """t4 help run >/tmp/help
        for name in $(grep -oP '^#T4_\\K\\w+' /etc/default/t4 | tr A-Z_ a-z-); do grep -e "--$name=" /tmp/help; done""")
    debian.check("Lua runs in the unit's sandbox", """cd /tmp
        printf '#!t4 lua name=m\nfunction f(n) return n * 111 end' >m.lua
        t4 script load m.lua; t4 script call m.f 7""", "777")


def upgrade(debian):
    debian.run("echo T4_NODE_ID=edited >>/etc/default/t4")
    debian.check("an upgrade keeps the settings and restarts the server",
                 INSTALL + "; grep -az NODE_ID /proc/$(systemctl show -P MainPID t4)/environ", "=edited")
    debian.check("it keeps the data", GET, "hello")
    debian.check("the optional socket starts the server", "systemctl stop t4; systemctl enable --now t4.socket; "
                 + GET + " --endpoints=unix:/run/t4.sock --command-timeout=1m", "hello")


def remove_and_purge(debian):
    debian.check("removal stops the server and its socket", APT + "remove t4; ! systemctl is-active t4 t4.socket")
    debian.check("an unattended purge deletes the settings", APT + "purge t4; test ! -e /etc/default/t4",
                 "keeping /var/lib/t4")
    debian.check("it keeps the data", f"{INSTALL}; {GET}", "hello")
    purge = "echo %s | DEBIAN_FRONTEND=teletype script -qec 'dpkg --purge t4' /dev/null"
    debian.check("a purge on a terminal asks", purge % "no", "Delete the t4 database")
    debian.check("no keeps the data", f"{INSTALL}; {GET}", "hello")
    debian.check("yes deletes the data, but no keys",
                 f"touch /etc/t4/seal.keys; {purge % 'yes'}; test ! -e /var/lib/t4; rm /etc/t4/seal.keys")
    debian.check("that answer does not apply to the next purge", f"{INSTALL}; {APT} purge t4; ls /var/lib/t4/wal")


def three_servers(debian):
    """Two more servers beside the service stand in for other machines, and a folder for the bucket."""
    debian.run(INSTALL + """; store=file:///var/lib/t4/bucket
        for n in 1 2; do
            systemd-run -u peer$n --uid=t4 t4 run --name=peer$n --data-dir=/var/lib/t4/peer$n --object-store=$store \
                --listen=127.0.0.1:${n}3379 --peer-listen=127.0.0.1:${n}3380 --metrics-addr=off
        done
        sed -Ei "s|s3://bucket/prefix|$store|; s/192.0.2.1/127.0.0.1/
            s/^#(T4_(OBJECT_STORE|PEER_LISTEN|DATA_DIR|ADVERTISE_PEER|CLIENT_TLS))/\\1/" /etc/default/t4
        cd; t4 cert; install -g t4 -m 640 t4-certs/{ca.pem,server.pem,server.key} /etc/t4""")
    debian.wait("t4 put greeting cluster --endpoints=127.0.0.1:23379")
    debian.check("the service joins a cluster and serves TLS with the commented settings",
                 f"systemctl restart t4; cd ~/t4-certs; {GET} --cert=client.pem", "cluster")
    debian.check("a preseeded purge deletes the data", f"""systemctl stop peer1 peer2
        echo t4 t4/purge-data boolean true | debconf-set-selections; {APT} purge t4; test ! -e /var/lib/t4""")


def replace_manual_install(debian):
    debian.run("""dpkg -x /srv/new/t4_*.deb /tmp/x; cp /tmp/x/usr/bin/t4 /usr/local/bin; rm -r /etc/t4; deluser t4
        cp /srv/source/contrib/systemd/t4.service /etc/systemd/system
        systemctl enable --now t4; /usr/local/bin/t4 put greeting manual""")
    debian.check("the package refuses a unit that was installed by hand", "! " + INSTALL, "disable --now")
    debian.check("it takes over the data once that unit is gone", f"""systemctl disable --now t4
        rm /etc/systemd/system/t4.service /usr/local/bin/t4; {INSTALL}; {GET}""", "manual")


def develop(root, debian):
    debian.run(APT + "install gcc libc6-dev make pkg-config dpkg-dev")
    debian.check("libt4-dev builds a program, dynamically and statically", """cp -r /srv/source/contrib/embed /tmp
        cd /tmp/embed; make; ./embed data; make clean; make STATIC=1; ./embed data""", "run 2 is over")
    add_toolchain(root)
    mkdeb = "cd /tmp; HOME=/tmp DEB_BUILD_OPTIONS=noopt setpriv --reuid=nobody /srv/source/contrib/debian/mkdeb"
    missing = debian.attempt(mkdeb)[1].partition("apt-get install ")[2]
    debian.check("the packages that mkdeb asks for are enough for a build without root",
                 f"{APT} install {missing} {mkdeb}; ls t4_*.deb")


need("debootstrap", "lintian", "systemd-nspawn", "pgrep", "git", "micromamba")
HOST.check("lintian has no errors or warnings", f"lintian --fail-on error,warning {BUILD}/packaging/deb/*.changes")
with fresh_debian() as (folder, online):
    copy_packages(folder)
    online.run(INSTALL + " --download-only")
    with booted(folder, "t4-test", "--private-network") as system:
        for step in (first_install, upgrade, remove_and_purge, three_servers, replace_manual_install):
            step(system)
    develop(folder, online)
TAP.done()
