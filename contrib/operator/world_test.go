// A Kubernetes API and fleets in memory, in which any request can be the operator's last.
// regress/operator has the tests with the real ones.
//
// SPDX-License-Identifier: Apache-2.0

package main

import (
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"encoding/pem"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"net/http/httptest"
	"path"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/go-logr/logr"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/api/meta"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/types"
	"sigs.k8s.io/controller-runtime/pkg/client"
	"sigs.k8s.io/controller-runtime/pkg/log"
	"sigs.k8s.io/controller-runtime/pkg/reconcile"
)

const system = "t4-system"

var errCut = errors.New("the connection is cut")

func init() { log.SetLogger(logr.Discard()) }

type world struct {
	client.Client // for the methods that the operator does not call
	t             *testing.T
	clock         time.Time
	objects       map[string][]byte // by kind, namespace and name
	serial        int
	fleets        map[string]*fakeFleet
	branches      map[string]bool
	deletions     []entry             // what the history of any database shows. Only the schema /live/ has keys left
	running       *operator           // if set, all passes share it
	meanwhile     func(*http.Request) // runs before each request to a fleet

	// Request number failAt fails, before or after its effect. After a crash, all later ones fail too.
	requests, failAt int
	after, crashes   bool
}

type fakeFleet struct {
	databases                                          map[string]entry
	ca                                                 keyPair // has signed the servers' certificate
	isDown, lacksKey, refusesToAttach, refusesToDetach bool
	dropped                                            []entry
	isStale                                            bool // its catalog was restored, and it has no claims
	timesOut, failsToClaim                             bool
}

func newWorld(t *testing.T) *world {
	w := &world{t: t, clock: time.Now(), objects: map[string][]byte{}, fleets: map[string]*fakeFleet{}, branches: map[string]bool{}}
	ca := newCA("servers", w.clock)
	w.addFleet("a", ca)
	w.addFleet("b", ca)
	return w
}

func (w *world) addFleet(name string, ca keyPair) {
	w.fleets[name] = &fakeFleet{databases: map[string]entry{}, ca: ca}
	id := metav1.ObjectMeta{Namespace: system, Name: name, Labels: map[string]string{"zone": name}}
	w.store(&Fleet{ObjectMeta: id, Spec: FleetSpec{ServiceName: name, CASecretName: name, PasswordSecretName: name}})
	w.store(&corev1.Service{ObjectMeta: id, Spec: corev1.ServiceSpec{Selector: id.Labels, Ports: []corev1.ServicePort{{Name: "client", Port: 3379}}}})
	w.setCA(name, ca.cert)
}

func (w *world) request(isRead bool, effect func() error) error {
	if w.crashes && w.failAt > 0 && w.requests >= w.failAt {
		return errCut
	}
	if isRead && w.after { // to lose its response is the same as to lose it
		return effect()
	}
	w.requests++
	isHit := w.requests == w.failAt
	if isHit && !w.after {
		return errCut
	}
	if err := effect(); !isHit {
		return err
	}
	return errCut
}

func keyOf(kind any, namespace, name string) string {
	return strings.TrimSuffix(reflect.TypeOf(kind).Elem().Name(), "List") + "/" + namespace + "/" + name
}

func key(o client.Object) string { return keyOf(o, o.GetNamespace(), o.GetName()) }

func (w *world) store(o client.Object) {
	w.serial++
	o.SetResourceVersion(fmt.Sprint(w.serial))
	w.objects[key(o)] = toJSON(o)
	if o.GetDeletionTimestamp() != nil && len(o.GetFinalizers()) == 0 {
		delete(w.objects, key(o))
	}
}

func (w *world) read(namespace, name string, into client.Object) error {
	if text := w.objects[keyOf(into, namespace, name)]; text != nil {
		return json.Unmarshal(text, into)
	}
	return apierrors.NewNotFound(schema.GroupResource{}, name)
}

func (w *world) Get(_ context.Context, k client.ObjectKey, into client.Object, _ ...client.GetOption) error {
	return w.request(true, func() error { return w.read(k.Namespace, k.Name, into) })
}

func (w *world) readSecret(ctx context.Context, k client.ObjectKey, into *corev1.Secret) error {
	return w.Get(ctx, k, into)
}

func (w *world) List(_ context.Context, into client.ObjectList, options ...client.ListOption) error {
	o := (&client.ListOptions{}).ApplyOptions(options)
	var items []json.RawMessage
	for _, k := range slices.Sorted(maps.Keys(w.objects)) {
		if !strings.HasPrefix(k, keyOf(into, o.Namespace, "")) {
			continue
		}
		var object metav1.PartialObjectMetadata
		must(json.Unmarshal(w.objects[k], &object))
		if o.LabelSelector == nil || o.LabelSelector.Matches(labels.Set(object.Labels)) {
			items = append(items, w.objects[k])
		}
	}
	return w.request(true, func() error { return json.Unmarshal(toJSON(fields{"items": items}), into) })
}

func (w *world) Create(_ context.Context, o client.Object, _ ...client.CreateOption) error {
	return w.request(false, func() error {
		if w.objects[key(o)] != nil {
			return apierrors.NewAlreadyExists(schema.GroupResource{}, o.GetName())
		}
		w.store(o)
		return nil
	})
}

func (w *world) Update(_ context.Context, o client.Object, _ ...client.UpdateOption) error {
	return w.request(false, func() error {
		old := o.DeepCopyObject().(client.Object)
		if err := w.read(o.GetNamespace(), o.GetName(), old); err != nil {
			return err
		}
		if version := o.GetResourceVersion(); version != "" && version != old.GetResourceVersion() {
			return apierrors.NewConflict(schema.GroupResource{}, o.GetName(), nil)
		}
		w.store(o)
		return nil
	})
}

func (w *world) Patch(ctx context.Context, o client.Object, _ client.Patch, _ ...client.PatchOption) error {
	return w.Update(ctx, o)
}

func (w *world) Delete(_ context.Context, o client.Object, _ ...client.DeleteOption) error {
	return w.request(false, func() error {
		if len(o.GetFinalizers()) == 0 {
			delete(w.objects, key(o))
		}
		return nil
	})
}

type statusWriter struct {
	client.SubResourceWriter
	w *world
}

func (w *world) Status() client.SubResourceWriter { return statusWriter{w: w} }

func (s statusWriter) Update(ctx context.Context, o client.Object, _ ...client.SubResourceUpdateOption) error {
	return s.w.Update(ctx, o)
}

type roundTripper func(*http.Request) (*http.Response, error)

func (r roundTripper) RoundTrip(request *http.Request) (*http.Response, error) { return r(request) }

func (w *world) transport(address string, _ *tls.Config) http.RoundTripper {
	f := w.fleets[address[:1]]
	return roundTripper(func(request *http.Request) (*http.Response, error) {
		if w.meanwhile != nil {
			w.meanwhile(request)
		}
		response := httptest.NewRecorder()
		isRead := request.Method == "GET" || request.URL.RawQuery == "dry_run=true" || path.Base(request.URL.Path) == "login"
		err := w.request(isRead, func() error {
			if f.timesOut {
				return context.DeadlineExceeded
			}
			if f.isDown {
				return errCut
			}
			result, refusal := w.serve(f, request)
			if refusal != "" {
				response.WriteHeader(http.StatusBadRequest)
				result = problem{Type: "/t4/v1/problems/" + refusal, Detail: refusal}
			}
			_, err := response.Write(toJSON(result))
			return err
		})
		return response.Result(), err
	})
}

func (w *world) serve(f *fakeFleet, request *http.Request) (result any, refusal string) {
	body := entry{}
	decoder := json.NewDecoder(request.Body)
	decoder.UseNumber()
	_ = decoder.Decode(&body)
	collection, name, _ := strings.Cut(strings.TrimPrefix(request.URL.Path, "/t4/v1/"), "/")
	name, verb, _ := strings.Cut(name, ":")
	e := f.databases[name]
	host, _, _ := strings.Cut(request.URL.Host, ".")
	switch route := request.Method + " " + collection + verb; {
	case collection == "login" || collection == "users":
		return fields{"token": "token"}, ""
	case collection == "fleet":
		return fields{"databases": len(f.databases)}, ""
	case collection == "roles":
		return fields{"items": []fields{{"name": "root"}, {"name": "uid", "permissions": []fields{{"prefix": "/uid/"}}}}}, ""
	case collection == "revisions":
		return fields{"items": w.deletions}, ""
	case collection == "keys":
		return fields{"count": strings.Count(request.URL.RawQuery, "live")}, ""
	case route == "GET databases" && request.URL.Query().Has("dropped"):
		return fields{"items": f.dropped}, ""
	case route == "GET databases" && name == "":
		return fields{"items": slices.Collect(maps.Values(f.databases))}, ""
	case route == "POST branches":
		w.branches[host+"/"+body.text("name")] = true
		if body["ttl"] != nil {
			ttl, _ := body["ttl"].(json.Number).Int64()
			return fields{"expires": w.clock.Add(time.Duration(ttl) * time.Second).UnixMilli()}, ""
		}
		return fields{}, ""
	case collection == "branches" && w.branches[host+"/"+name]:
		w.branches[host+"/"+name] = request.Method != "DELETE"
		return fields{}, ""
	case route == "POST databases":
		name = body.text("name")
		w.serial++
		body["url"] = fmt.Sprint("s3://bucket/", name, ".", w.serial)
	case verb == "attach" && (f.lacksKey || f.refusesToAttach && request.URL.RawQuery == ""):
		return nil, "invalid-request"
	case verb == "attach" && request.URL.RawQuery != "":
		return fields{"repeated": e != nil && !f.failsToClaim && !f.isStale}, ""
	case verb == "attach":
		for _, other := range w.fleets {
			if other != f && other.databases[name] != nil {
				return nil, "conflict" // it has the claim in the bucket
			}
		}
	case verb == "detach" && f.refusesToDetach:
		return nil, "conflict"
	case e == nil:
		return nil, "not-found"
	case verb == "detach" || request.Method == "DELETE":
		if verb == "" {
			f.dropped = append(slices.Clip(f.dropped), e)
		}
		delete(f.databases, name)
		return e, ""
	default:
		maps.Copy(e, body)
		return e, ""
	}
	body["state"], body["run_state"], body["size_bytes"] = "ready", "asleep", 3<<20
	body["name"], f.databases[name] = name, body
	if verb == "attach" && f.failsToClaim { // it lists the database, but does not serve it
		return nil, "unknown-outcome"
	}
	return body, ""
}

func (w *world) checkHost(_ context.Context, address, _ string, roots *x509.CertPool) error {
	block, _ := pem.Decode(w.fleets[address[:1]].ca.cert)
	ca, err := x509.ParseCertificate(block.Bytes)
	must(err)
	_, err = ca.Verify(x509.VerifyOptions{Roots: roots, CurrentTime: w.clock})
	return err
}

func (w *world) newOperator() *operator {
	return &operator{kube: w, readSecret: w.readSecret, namespace: system, resync: time.Minute, certificateLifetime: 90 * time.Hour,
		now: func() time.Time { return w.clock }, transport: w.transport, checkHost: w.checkHost, arriving: map[*job]string{}}
}

// setCA changes what the clients of a fleet trust.
func (w *world) setCA(fleet string, cas []byte) {
	w.store(&corev1.Secret{ObjectMeta: metav1.ObjectMeta{Namespace: system, Name: fleet},
		Data: map[string][]byte{"ca.crt": cas, "root": []byte("password")}})
}

// before runs an action once, just before the first request to a fleet that has this method and this end.
func (w *world) before(method, end string, action func()) {
	w.meanwhile = func(request *http.Request) {
		if request.Method == method && strings.HasSuffix(request.URL.RequestURI(), end) {
			w.meanwhile = nil
			action()
		}
	}
}

// holders returns the fleets that have a database.
func (w *world) holders(name string) (found string) {
	for _, fleet := range slices.Sorted(maps.Keys(w.fleets)) {
		if w.fleets[fleet].databases[name] != nil {
			found += fleet
		}
	}
	return found
}

// pass runs an operator over one Database, and returns that, or nil if it is gone.
func (w *world) pass(namespace, name string) *Database {
	o := cmp.Or(w.running, w.newOperator())
	_, _ = o.Reconcile(w.t.Context(), reconcile.Request{NamespacedName: client.ObjectKey{Namespace: namespace, Name: name}})
	db := &Database{}
	if w.read(namespace, name, db) != nil {
		return nil
	}
	return db
}

func (w *world) edit(namespace, name string, change func(*Database)) {
	db := &Database{ObjectMeta: metav1.ObjectMeta{Namespace: namespace, Name: name, UID: types.UID(fmt.Sprint(w.serial))}}
	_ = w.read(namespace, name, db)
	change(db)
	db.Generation++
	w.store(db)
}

func (w *world) apply(namespace, name string, spec DatabaseSpec) *Database {
	w.edit(namespace, name, func(db *Database) { db.Spec = spec })
	return w.pass(namespace, name)
}

func markDeleted(db *Database) { db.DeletionTimestamp = new(metav1.Now()) }

func (w *world) remove(namespace, name string) *Database {
	w.edit(namespace, name, markDeleted)
	return w.pass(namespace, name)
}

// expect takes the state, the fleet, and the reason of Degraded, such as "Asleep a AsExpected".
func (w *world) expect(db *Database, want string) {
	w.t.Helper()
	if db == nil {
		w.t.Fatalf("the Database is gone, want %q", want)
	}
	c := meta.FindStatusCondition(db.Status.Conditions, "Degraded")
	if got := strings.Join(strings.Fields(db.Status.State+" "+db.Status.Fleet+" "+c.Reason), " "); got != want {
		w.t.Fatalf("%s is %q (%s), want %q", db.Name, got, c.Message, want)
	}
}

func (w *world) equal(what string, got, want any) {
	w.t.Helper()
	if !reflect.DeepEqual(got, want) {
		w.t.Fatalf("%s: got %v, want %v", what, got, want)
	}
}

func (w *world) secret(namespace, name string) map[string][]byte {
	var s corev1.Secret
	_ = w.read(namespace, name, &s)
	return s.Data
}

// zoneOf returns the fleet to which a host name points.
func (w *world) zoneOf(db *Database) string {
	var s corev1.Service
	_ = w.read(system, strings.ReplaceAll(db.Status.Name, "/", "--"), &s)
	return s.Spec.Selector["zone"]
}

func (w *world) copy() world {
	c := *w
	c.objects, c.branches, c.fleets = maps.Clone(w.objects), maps.Clone(w.branches), map[string]*fakeFleet{}
	for name, f := range w.fleets {
		c.fleets[name] = new(*f)
		c.fleets[name].databases = map[string]entry{}
		for database, e := range f.databases {
			c.fleets[name].databases[database] = maps.Clone(e)
		}
	}
	return c
}

// state leaves out the Database objects, because the operator does not act on their status.
func (w *world) state() string {
	objects := maps.Clone(w.objects)
	maps.DeleteFunc(objects, func(key string, _ []byte) bool { return strings.HasPrefix(key, "Database/") })
	return string(toJSON([]any{objects, len(w.objects), w.branches, w.fleets["a"].databases, w.fleets["b"].databases, w.fleets["b"].isDown}))
}

// interrupt fails each request of a pass in turn: it is lost, its response is lost, or the operator
// crashes. prepare returns the check, which runs once for each state that this leaves.
func interrupt(t *testing.T, name string, prepare func(*world) func()) {
	w := newWorld(t)
	check := prepare(w)
	prepared, seen := w.copy(), map[string]bool{}
	for mode := range 3 {
		for n, isHit := 1, true; isHit; n++ {
			*w = prepared.copy()
			w.requests, w.failAt, w.after, w.crashes = 0, n, mode > 0, mode > 1
			w.pass("shop", name)
			isHit, w.failAt = w.requests >= n, 0
			if state := w.state(); !seen[state] {
				seen[state] = true
				t.Run(fmt.Sprint("mode ", mode, " request ", n), func(t *testing.T) {
					w.t = t
					check()
				})
			}
		}
	}
}
