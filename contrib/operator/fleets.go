// Reaching the fleets, and choosing one.
//
// SPDX-License-Identifier: Apache-2.0

package main

import (
	"bytes"
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net"
	"net/http"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/equality"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/api/meta"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
	"sigs.k8s.io/controller-runtime/pkg/client"
	"sigs.k8s.io/controller-runtime/pkg/reconcile"
)

var errNoFleet = errors.New("does not exist")

// A fleet is what a Fleet object refers to.
type fleet struct {
	*session // of its catalog
	name     string
	labels   labels.Set
	domain   string
	pods     map[string]string
	port     corev1.ServicePort
	ca       []byte
	roots    *x509.CertPool
}

func (f *fleet) hostOf(r *record) string    { return r.hostLabel() + "." + f.domain }
func (f *fleet) addressOf(r *record) string { return fmt.Sprintf("%s:%d", f.hostOf(r), f.port.Port) }

// newTransport connects to the address whatever the URL says. So the operator reaches a database in
// the fleet that it means, even before the database's Service points there.
func newTransport(address string, config *tls.Config) http.RoundTripper {
	return &http.Transport{
		DialContext: func(ctx context.Context, network, _ string) (net.Conn, error) {
			return (&net.Dialer{Timeout: 5 * time.Second}).DialContext(ctx, network, address)
		},
		TLSClientConfig:     config,
		TLSHandshakeTimeout: readTimeout,
		IdleConnTimeout:     20 * time.Second,
	}
}

// A login keeps its token and its connections until what it was made from changes.
type login struct {
	madeFrom []byte
	session  *session
}

func (o *operator) fleet(ctx context.Context, name string) (*fleet, error) {
	var object Fleet
	if err := o.kube.Get(ctx, o.own(name), &object); apierrors.IsNotFound(err) {
		return nil, failure("FleetNotFound", "the Fleet %s/%s %w", o.namespace, name, errNoFleet)
	} else if err != nil {
		return nil, err
	}
	var service corev1.Service
	err := o.kube.Get(ctx, o.own(object.Spec.ServiceName), &service)
	read := func(secret, key string) []byte {
		var s corev1.Secret
		if err == nil {
			err = o.kube.Get(ctx, o.own(secret), &s)
		}
		if err == nil && len(s.Data[key]) == 0 {
			err = fmt.Errorf("the Secret %s lacks the key %s", secret, key)
		}
		return s.Data[key]
	}
	f := &fleet{name: name, labels: object.Labels, domain: o.namespace + ".svc", pods: service.Spec.Selector,
		ca: read(object.Spec.CASecretName, "ca.crt"), roots: x509.NewCertPool()}
	password := read(object.Spec.PasswordSecretName, "root")
	config := &tls.Config{RootCAs: f.roots}
	var pair keyPair
	if secret := object.Spec.ClientSecretName; secret != "" {
		pair = keyPair{read(secret, "tls.crt"), read(secret, "tls.key")}
		certificate, parseErr := pair.parse()
		config.Certificates, err = []tls.Certificate{certificate}, cmp.Or(err, parseErr)
	}
	port := slices.IndexFunc(service.Spec.Ports, func(p corev1.ServicePort) bool { return p.Name == "client" })
	if err == nil && port < 0 {
		err = fmt.Errorf("the Service %s lacks a port named client", service.Name)
	}
	if err == nil && !f.roots.AppendCertsFromPEM(f.ca) {
		err = fmt.Errorf("ca.crt in the Secret %s is not a certificate", object.Spec.CASecretName)
	}
	if err != nil {
		return nil, failure("FleetInvalid", "the Fleet %s is not usable: %v", name, err)
	}
	f.port = service.Spec.Ports[port]
	address := fmt.Sprintf("%s.%s:%d", service.Name, f.domain, f.port.Port)

	madeFrom := toJSON([]any{address, f.ca, password, pair.cert})
	if known, ok := o.logins.Load(name); ok && bytes.Equal(known.(login).madeFrom, madeFrom) {
		f.session = known.(login).session
		return f, nil
	}
	// t4 auth apply also ignores the line break at the end of a password's file.
	f.session = &session{name: "the fleet " + name, address: address, transport: o.transport(address, config),
		password: string(bytes.TrimRight(password, "\r\n"))}
	o.logins.Store(name, login{madeFrom, f.session})
	return f, nil
}

// enter gives a session as root in a database or one of its branches. Its requests wake that one.
func (j *job) enter(f *fleet, r *record) (*session, error) {
	pair, err := j.root.ca.issue("root", j.now(), time.Hour)
	if err != nil {
		return nil, err
	}
	certificate, err := pair.parse()
	config := &tls.Config{RootCAs: f.roots, Certificates: []tls.Certificate{certificate}}
	return &session{name: r.path(), address: f.addressOf(r), transport: j.transport(f.address, config)}, err
}

func selectorOf(db *Database) (labels.Selector, error) {
	selector, err := metav1.LabelSelectorAsSelector(cmp.Or(db.Spec.FleetSelector, &metav1.LabelSelector{}))
	if err != nil {
		return nil, failure("InvalidSpec", "fleetSelector: %w", err)
	}
	return selector, nil
}

// candidates returns the fleets that the spec allows and that respond, the least loaded first.
func (j *job) candidates(ctx context.Context) ([]*fleet, error) {
	if name := j.db.Spec.Fleet; name != "" {
		f, err := j.fleet(ctx, name)
		return []*fleet{f}, err
	}
	selector, err := selectorOf(j.db)
	if err != nil {
		return nil, err
	}
	var list FleetList
	if err := j.kube.List(ctx, &list, client.InNamespace(j.namespace), client.MatchingLabelsSelector{Selector: selector}); err != nil {
		return nil, err
	}
	var found []*fleet
	var errs []error
	load := map[string]int{}
	for _, object := range list.Items {
		f, err := j.fleet(ctx, object.Name)
		if err == nil {
			load[f.name], err = f.countDatabases(ctx)
		}
		if err == nil && load[f.name] == 0 {
			err = j.checkRestored(ctx, f)
		}
		if errs = append(errs, err); err == nil {
			found = append(found, f)
		}
	}
	if len(found) == 0 {
		return nil, cmp.Or(errors.Join(errs...), failure("FleetNotFound", "no Fleet in %s matches the selector %q", j.namespace, selector))
	}
	// Without this, objects that are applied together would all go to the same fleet.
	j.mutex.Lock()
	defer j.mutex.Unlock()
	for _, name := range j.arriving {
		load[name]++
	}
	slices.SortFunc(found, func(a, b *fleet) int { return cmp.Or(load[a.name]-load[b.name], cmp.Compare(a.name, b.name)) })
	j.arriving[j] = found[0].name
	return found, nil
}

// checkRestored refuses an empty fleet that should have databases. It would attract all new ones, and
// the restore of its catalog would then lose them.
func (o *operator) checkRestored(ctx context.Context, f *fleet) error {
	lost, err := o.records(ctx, client.HasLabels{databaseLabel}, func(r *record) bool { return r.Fleet == f.name && r.Created && r.Move == nil })
	if len(lost) > 0 {
		return failure("FleetInvalid", "the fleet %s is empty, but should have databases: restore it, or name it in spec.fleet", f.name)
	}
	return err
}

// takeInventory notes the fleet's names, so that its silence later need not hold up every new database.
func (o *operator) takeInventory(ctx context.Context, f *fleet) error {
	names := map[string]bool{}
	err := f.list(ctx, "/databases?limit=1000", func(e entry) error {
		names[e.text("name")] = true
		return nil
	})
	if err == nil {
		o.inventories.Store(f.name, names)
	}
	return err
}

// hasLacked is true if the fleet's last list lacked the name. What the operator has put there since has a record.
func (o *operator) hasLacked(fleet, name string) bool {
	names, ok := o.inventories.Load(fleet)
	return ok && !names.(map[string]bool)[name]
}

func (j *job) arrived() {
	j.mutex.Lock()
	defer j.mutex.Unlock()
	delete(j.arriving, j)
}

// reconcileFleet reports whether the operator can use the fleet, and changes nothing in it.
func (o *operator) reconcileFleet(ctx context.Context, request reconcile.Request) (reconcile.Result, error) {
	var object Fleet
	if err := o.kube.Get(ctx, request.NamespacedName, &object); err != nil {
		o.logins.Delete(request.Name)
		o.inventories.Delete(request.Name)
		return reconcile.Result{}, client.IgnoreNotFound(err)
	}
	old := clone(&object)
	f, err := o.fleet(ctx, object.Name)
	if err == nil {
		object.Status.Databases, err = f.countDatabases(ctx)
	}
	if err == nil {
		err = o.takeInventory(ctx, f)
	}
	meta.SetStatusCondition(&object.Status.Conditions, condition("Ready", err == nil, "Available", err, &object))
	if !equality.Semantic.DeepEqual(old.Status, object.Status) {
		err = errors.Join(err, o.kube.Status().Update(ctx, &object))
	}
	if err != nil {
		return reconcile.Result{}, err
	}
	return reconcile.Result{RequeueAfter: o.resync}, nil
}

// checkHost returns an error unless the certificate of the server at the address covers the host. It
// asks for the server's own name, because the server does not know the other one yet.
func checkHost(ctx context.Context, address, host string, roots *x509.CertPool) error {
	ctx, cancel := context.WithTimeout(ctx, readTimeout)
	defer cancel()
	covers := errors.New("the server has sent no certificate")
	dialer := tls.Dialer{Config: &tls.Config{RootCAs: roots, VerifyConnection: func(state tls.ConnectionState) error {
		covers = state.PeerCertificates[0].VerifyHostname(host)
		return nil
	}}}
	connection, err := dialer.DialContext(ctx, "tcp", address)
	if err == nil {
		connection.Close()
	}
	// With TLS 1.2, the handshake then fails if the server requires a client certificate.
	if covers == nil {
		return nil
	}
	return cmp.Or(err, covers)
}
