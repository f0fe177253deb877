// Other controllers write to the operator's objects too.
//
// SPDX-License-Identifier: Apache-2.0

package main

import (
	"bytes"
	"context"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/api/meta"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"sigs.k8s.io/controller-runtime/pkg/client"
)

func fetch[T any](w *world, namespace, name string) *T {
	o := new(T)
	must(w.read(namespace, name, any(o).(client.Object)))
	return o
}

func TestOthersFieldsSurviveRenewalAndMove(t *testing.T) {
	w := newWorld(t)
	w.apply("shop", "blue", DatabaseSpec{Fleet: "a", KamajiDataStore: true})
	var secret, record *corev1.Secret
	var service *corev1.Service
	var store *unstructured.Unstructured
	var db *Database
	load := func() []client.Object {
		secret, record = fetch[corev1.Secret](w, "shop", "blue-t4"), fetch[corev1.Secret](w, system, recordPrefix+blue)
		service, store = fetch[corev1.Service](w, system, blue), fetch[unstructured.Unstructured](w, "", "shop.blue")
		db = fetch[Database](w, "shop", "blue")
		return []client.Object{secret, record, service, store, db}
	}
	metadata := func(o client.Object) []any {
		return []any{o.GetLabels(), o.GetAnnotations(), o.GetFinalizers(), o.GetOwnerReferences()}
	}
	before, theirs := load(), map[string]string{"theirs": "x"}
	secret.Data["theirs"], record.Data["theirs"] = []byte("x"), []byte("x")
	first, ports := secret.Data["tls.crt"], []corev1.ServicePort{{Name: "theirs", Port: 1}, {Name: "client", Port: 3379, NodePort: 30000}}
	service.Spec.Ports = ports
	store.Object["spec"] = fields{"theirs": "x"}
	db.Status.Conditions = append(db.Status.Conditions, metav1.Condition{Type: "Theirs", Status: metav1.ConditionTrue})
	for _, o := range before {
		o.SetLabels(merged(o.GetLabels(), theirs))
		o.SetAnnotations(merged(o.GetAnnotations(), theirs))
		o.SetFinalizers(append(o.GetFinalizers(), "theirs"))
		o.SetOwnerReferences(append(o.GetOwnerReferences(), metav1.OwnerReference{Name: "theirs", UID: "theirs"}))
		w.store(o)
	}

	w.clock = w.clock.Add(70 * time.Hour)
	w.expect(w.apply("shop", "blue", DatabaseSpec{Fleet: "b", KamajiDataStore: true}), "Asleep b AsExpected")
	for i, o := range load() {
		w.equal(key(o), metadata(o), metadata(before[i]))
	}
	spec := store.Object["spec"].(map[string]any)
	w.equal("the operator's fields", []any{bytes.Equal(secret.Data["tls.crt"], first), w.zoneOf(db), spec["driver"]}, []any{false, "b", "etcd"})
	w.equal("their keys", []any{string(secret.Data["theirs"]), string(record.Data["theirs"]), spec["theirs"]}, []any{"x", "x", "x"})
	w.equal("the ports", service.Spec.Ports, ports)
	w.equal("their condition", meta.IsStatusConditionTrue(db.Status.Conditions, "Theirs"), true)
	serial := w.serial
	w.pass("shop", "blue")
	w.equal("writes of an idle pass", w.serial-serial, 0)
}

func TestRestoredSecretGetsItsOwner(t *testing.T) {
	w := newWorld(t)
	w.apply("shop", "blue", inA)
	s := fetch[corev1.Secret](w, "shop", "blue-t4")
	ours, older, second := s.OwnerReferences[0], s.OwnerReferences[0], s.OwnerReferences[0]
	older.UID, second.Controller = "older", new(false)
	theirs := metav1.OwnerReference{UID: "theirs", Controller: new(true)}
	for _, owners := range [][2][]metav1.OwnerReference{{nil, {ours}}, {{older}, {ours}}, {{theirs}, {theirs, second}}} {
		s.OwnerReferences = owners[0]
		w.store(s)
		w.pass("shop", "blue")
		w.equal("the owners", fetch[corev1.Secret](w, "shop", "blue-t4").OwnerReferences, owners[1])
	}
}

func TestSecretIsReplacedOnlyIfReadingIsRefused(t *testing.T) {
	for err, isReplaced := range map[error]bool{errCut: false, apierrors.NewForbidden(corev1.Resource("secrets"), "", errCut): true} {
		w := newWorld(t)
		w.apply("shop", "blue", inA)
		first := w.secret("shop", "blue-t4")["tls.crt"]
		w.running, w.clock = w.newOperator(), w.clock.Add(70*time.Hour)
		w.running.readSecret = func(context.Context, client.ObjectKey, *corev1.Secret) error { return err }
		w.pass("shop", "blue")
		w.equal("replaced", !bytes.Equal(w.secret("shop", "blue-t4")["tls.crt"], first), isReplaced)
	}
}
