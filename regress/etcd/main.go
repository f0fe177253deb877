// main.go - a real etcd server, the reference of the end-to-end tests.
//
// It only calls etcd's own main, so flags, data and behaviour are those of the release that go.mod
// or go36.mod pins.  Debian 12 has only 3.4, whose API differs.  ./build builds it, and class Etcd
// in regress/lib/t4test.py starts it.
//
// SPDX-License-Identifier: Apache-2.0
package main

import (
	"os"

	"go.etcd.io/etcd/server/v3/etcdmain"
)

func main() {
	etcdmain.Main(os.Args)
}
