// SPDX-License-Identifier: Apache-2.0

package main

// A real API server as one more client. Its keys are part of the history.

import (
	"cmp"
	"crypto/tls"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"strings"
	"time"
)

const (
	kubeURL    = "https://127.0.0.1:6443"
	kubeStart  = 3 * time.Minute
	configMaps = "/api/v1/namespaces/default/configmaps"
)

type kubernetes struct {
	r    *round
	stop func()
}

// The API server makes its own certificate, and nothing else listens in this namespace.
var kubeClient = &http.Client{Timeout: 5 * time.Second, Transport: &http.Transport{TLSClientConfig: &tls.Config{InsecureSkipVerify: true}}}

func findKubernetes() (string, error) {
	return exec.LookPath(cmp.Or(os.Getenv("T4_KUBE_APISERVER"), "kube-apiserver"))
}

func (r *round) startKubernetes(endpoints ...string) kubernetes {
	program, err := findKubernetes()
	must(err)
	dir, err := os.MkdirTemp(r.dir, "kube")
	must(err)
	must(exec.Command("openssl", "genrsa", "-out", dir+"/key").Run())
	must(os.WriteFile(dir+"/tokens", []byte("soak,admin,1,system:masters\n"), 0o600))
	log, err := os.Create(dir + "/log")
	must(err)
	defer log.Close()
	c := exec.Command(program, "--bind-address=127.0.0.1", "--advertise-address="+hubIP, "--endpoint-reconciler-type=none",
		"--cert-dir=.", "--token-auth-file=tokens", "--service-account-key-file=key", "--service-account-signing-key-file=key",
		"--service-account-issuer="+kubeURL, "--service-cluster-ip-range=10.0.0.0/24",
		"--etcd-compaction-interval=0") // the history must know each compaction
	for _, endpoint := range endpoints {
		c.Args = append(c.Args, "--etcd-servers=http://"+endpoint)
	}
	c.Dir, c.Stderr, c.Env = dir, log, []string{}
	exited := launch(c)
	return kubernetes{r, func() { c.Process.Kill(); <-exited }}
}

func (k kubernetes) call(method, path, body string) (string, error) {
	q, err := http.NewRequest(method, kubeURL+path, strings.NewReader(body))
	must(err)
	q.Header = http.Header{"Authorization": {"Bearer soak"}, "Content-Type": {"application/json"}}
	a, err := kubeClient.Do(q)
	if err != nil {
		return "", err
	}
	defer a.Body.Close()
	text, err := io.ReadAll(a.Body)
	if a.StatusCode >= 300 {
		err = fmt.Errorf("%s %s: %s: %.300s", method, path, a.Status, text)
	}
	return string(text), err
}

// create returns the name of a new object.
func (k kubernetes) create() (string, error) {
	name := fmt.Sprint("map-", k.r.uniq.Add(1))
	_, err := k.call("POST", configMaps, `{"metadata":{"name":"`+name+`"}}`)
	return name, err
}

// cached asks the API server's cache, which only its watch of the database keeps current.
func (k kubernetes) cached(name string) error {
	list, err := k.call("GET", configMaps+"?resourceVersion=0", "")
	if err == nil && !strings.Contains(list, `"`+name+`"`) {
		return fmt.Errorf("the cache lacks %s", name)
	}
	return err
}

// mustWork waits until the API server is ready, takes a write, and sees it in its watch.
// It returns the name of that object, or "".
func (k kubernetes) mustWork(within time.Duration) (name string) {
	var err error
	end := time.Now().Add(within)
	for _, step := range []func(){
		func() { _, err = k.call("GET", "/readyz", "") },
		func() { name, err = k.create() },
		func() { err = k.cached(name) },
	} {
		if !eventually(time.Until(end), func() bool { step(); return err == nil }) || time.Now().After(end) {
			k.r.fail("kubernetes", "not working within %v: %v", within, err)
			return ""
		}
	}
	return name
}
