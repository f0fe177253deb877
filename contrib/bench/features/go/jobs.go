// The jobs of embedded.py in Go.
//
// SPDX-License-Identifier: Apache-2.0
package main

import (
	"context"
	"fmt"
	"log"
	"os"
	"strconv"
	"syscall"

	"github.com/t4db/t4"
)

func must[T any](result T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return result
}

func cpuMilliseconds() float64 {
	var usage syscall.Rusage
	must(0, syscall.Getrusage(syscall.RUSAGE_SELF, &usage))
	return float64(usage.Utime.Nano()+usage.Stime.Nano()) / 1e6
}

func main() {
	n := must(strconv.Atoi(os.Args[2]))
	node := must(t4.Open(t4.Config{DataDir: os.Args[3]}))
	began := cpuMilliseconds()
	switch os.Args[1] {
	case "transactions":
		value := make([]byte, 200)
		for i := 0; i < n; i += 100 {
			var request t4.TxnRequest
			for k := range 100 {
				request.Success = append(request.Success, t4.TxnOp{Type: t4.TxnPut, Key: fmt.Sprintf("/k/%08d", i+k), Value: value})
			}
			must(node.Txn(context.Background(), request))
		}
	case "gets":
		for i := range n {
			must(node.Get(fmt.Sprintf("/k/%08d", i)))
		}
	default:
		must(node.List("/k/"))
	}
	fmt.Println(cpuMilliseconds() - began)
	must(0, node.Close())
}
