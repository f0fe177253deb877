// kube.go - sends the control plane's operations through a real API server.
//
// SPDX-License-Identifier: Apache-2.0
package main

import (
	"bytes"
	"encoding/json"
	"flag"
	"fmt"
	"io"
	"log"
	"net/http"
	"net/url"
	"os"
	"time"

	"go.etcd.io/etcd/client/pkg/v3/transport"
)

var (
	apiServer = flag.String("api-server", "", "plane, reads: URL of an API server on ENDPOINT; KUBE_TOKEN has its token")
	apiCacert = flag.String("api-cacert", "", "plane, reads: that server's certificate")
)

type kube struct{ http.Client }

// The part of an object or list that is checked.
type reply struct {
	Metadata struct {
		Name, Continue  string
		ResourceVersion int64 `json:",string"`
	}
}

func (r reply) change() change {
	return change{key: r.Metadata.Name, revision: r.Metadata.ResourceVersion}
}

func newKube() *kube {
	k := &kube{http.Client{Transport: &http.Transport{ForceAttemptHTTP2: true, DisableCompression: true,
		TLSClientConfig: must(transport.TLSInfo{TrustedCAFile: *apiCacert}.ClientConfig())}}}
	for i := range namespaces {
		k.call("POST", "/api/v1/namespaces", fmt.Appendf(nil, `{"metadata":{"name":%q}}`, namespace(i)))
	}
	return k
}

func (k *kube) open(method, path string, body []byte) io.ReadCloser {
	request := must(http.NewRequest(method, *apiServer+path, bytes.NewReader(body)))
	request.Header.Set("Authorization", "Bearer "+os.Getenv("KUBE_TOKEN"))
	request.Header.Set("Content-Type", "application/json")
	// Full responses would spend the machine's CPU on JSON.  The database does the same work.
	request.Header.Set("Accept", "application/json;as=PartialObjectMetadata;g=meta.k8s.io;v=v1")
	if request.URL.Query().Has("limit") {
		request.Header.Set("Accept", "application/json;as=PartialObjectMetadataList;g=meta.k8s.io;v=v1")
	}
	response := must(k.Do(request))
	if response.StatusCode >= 300 {
		log.Fatalf("%s %s: %s", method, path, must(io.ReadAll(response.Body)))
	}
	return response.Body
}

func (k *kube) call(method, path string, body []byte) (r reply) {
	response := k.open(method, path, body)
	defer response.Close()
	return *must(&r, json.Unmarshal(must(io.ReadAll(response)), &r))
}

func collection(r *resource, namespace string) string {
	path := "/apis/" + r.apiVersion
	if r.apiVersion == "v1" {
		path = "/api/v1"
	}
	if namespace != "" {
		path += "/namespaces/" + namespace
	}
	return path + "/" + r.name
}

func (o *object) path() string {
	return collection(o.resource, o.namespace()) + "/" + o.name()
}

func (k *kube) write(o *object, value []byte) change {
	switch {
	case o.last.revision == 0:
		return k.call("POST", collection(o.resource, o.namespace()), value).change()
	case o.resource == pods || o.resource == nodes:
		return k.call("PUT", o.path()+"/status", value).change()
	}
	return k.call("PUT", o.path(), value).change()
}

func (k *kube) remove(o *object) change {
	k.call("DELETE", o.path(), nil)
	return change{key: o.name()}
}

func (k *kube) get(o *object) {
	if k.call("GET", o.path(), nil).change() != o.last {
		log.Fatalf("a get of %s did not return the last write", o.path())
	}
}

func (k *kube) list(r *resource, namespace string) {
	for next := ""; ; {
		query := fmt.Sprintf("?limit=%d&continue=%s", pageSize, url.QueryEscape(next))
		if next = k.call("GET", collection(r, namespace)+query, nil).Metadata.Continue; next == "" {
			return
		}
	}
}

func (k *kube) count(r *resource) {
	k.call("GET", collection(r, "")+"?limit=1", nil)
}

// The API server owns the events' leases.
func (k *kube) expire() []change { return nil }

func (k *kube) watch(r *resource) []*watcher {
	w := &watcher{received: map[change]time.Time{}}
	path := collection(r, "")
	from := k.call("GET", path+"?limit=1", nil).Metadata.ResourceVersion
	stream := json.NewDecoder(k.open("GET", fmt.Sprint(path, "?watch=1&resourceVersion=", from), nil))
	go func() {
		for {
			var e struct {
				Type   string
				Object reply
			}
			if err := stream.Decode(&e); err != nil || e.Type == "ERROR" {
				log.Fatalf("the watch of %s has ended: %v", r.name, err)
			}
			c := e.Object.change()
			if e.Type == "DELETED" {
				c.revision = 0
			}
			w.receive(e.Object.Metadata.ResourceVersion, c)
		}
	}()
	return []*watcher{w}
}

// readInARow measures reads of one kind while another is written.  A stale read does not wait for the API server's cache.
func (k *kube) readInARow() figures {
	const turns, pause = 4, 15 * time.Millisecond
	const maps, leases = "/api/v1/namespaces/default/configmaps", "/apis/coordination.k8s.io/v1/namespaces/default/leases"
	reads := []struct {
		name, path string
		times      latencies
	}{
		{name: "get", path: maps + "/a"},
		{name: "stale_get", path: maps + "/a?resourceVersion=0"},
		{name: "list", path: maps + "?limit=500"},
		{name: "stale_list", path: maps + "?limit=500&resourceVersion=0"},
	}
	k.call("POST", maps, []byte(`{"metadata":{"name":"a"}}`))
	go func() {
		for range time.Tick(time.Duration(float64(time.Second) / *rate)) {
			k.call("POST", leases, []byte(`{"metadata":{"generateName":"node-"}}`))
		}
	}()
	time.Sleep(time.Second) // the API server is still busy with its start
	// The kinds of reads take turns, so that a slow moment of the machine affects them alike.
	slice := time.Duration(*seconds * float64(time.Second) / float64(turns*len(reads)))
	for i := range turns * len(reads) {
		read := &reads[i%len(reads)]
		for start := time.Now(); time.Since(start) < slice; time.Sleep(pause) {
			began := time.Now()
			k.call("GET", read.path, nil)
			read.times.add(time.Since(began))
		}
	}
	out := figures{}
	for i := range reads {
		reads[i].times.report(reads[i].name+"_", out)
		out["operations"] += float64(len(reads[i].times.all))
	}
	return out
}
