// t4-operator keeps the databases of t4's fleets as the Database objects describe them.
//
// SPDX-License-Identifier: Apache-2.0
package main

import (
	"errors"
	"flag"
	"fmt"
	"log/slog"
	"os"
	"time"

	"github.com/go-logr/logr"
	typedcore "k8s.io/client-go/kubernetes/typed/core/v1"
	"k8s.io/client-go/util/workqueue"
	"k8s.io/klog/v2"
	"sigs.k8s.io/controller-runtime/pkg/builder"
	"sigs.k8s.io/controller-runtime/pkg/cache"
	"sigs.k8s.io/controller-runtime/pkg/client"
	"sigs.k8s.io/controller-runtime/pkg/client/config"
	"sigs.k8s.io/controller-runtime/pkg/controller"
	"sigs.k8s.io/controller-runtime/pkg/healthz"
	"sigs.k8s.io/controller-runtime/pkg/log"
	"sigs.k8s.io/controller-runtime/pkg/manager"
	"sigs.k8s.io/controller-runtime/pkg/manager/signals"
	metrics "sigs.k8s.io/controller-runtime/pkg/metrics/server"
	"sigs.k8s.io/controller-runtime/pkg/predicate"
	"sigs.k8s.io/controller-runtime/pkg/reconcile"
)

func main() {
	if err := serve(); err != nil {
		fmt.Fprintln(os.Stderr, "t4-operator:", err)
		os.Exit(1)
	}
}

func serve() error {
	o := &operator{now: time.Now, transport: newTransport, checkHost: checkHost, arriving: map[*job]string{}}
	flag.StringVar(&o.namespace, "namespace", "t4-system", "the namespace of the fleets and of the operator's records")
	flag.DurationVar(&o.resync, "resync", time.Minute, "how often to refresh each status, and to repair what others have changed")
	flag.DurationVar(&o.certificateLifetime, "certificate-lifetime", 90*24*time.Hour, "of client certificates; they are renewed after two thirds")
	elects := flag.Bool("leader-elect", true, "wait until no other operator is active")
	metricsAddr := flag.String("metrics-addr", "0", "the address of /metrics; 0 turns it off")
	healthAddr := flag.String("health-addr", "0", "the address of /healthz; 0 turns it off")
	flag.Parse()
	if flag.NArg() > 0 {
		return fmt.Errorf("unexpected argument %q", flag.Arg(0))
	}
	if o.resync <= 0 || o.certificateLifetime < 10*time.Second {
		return errors.New("--resync must be positive, and --certificate-lifetime at least 10s")
	}
	logger := logr.FromSlogHandler(slog.NewTextHandler(os.Stderr, nil))
	log.SetLogger(logger)
	klog.SetLogger(logger)

	cluster, err := config.GetConfig()
	if err != nil {
		return err
	}
	scheme := newScheme()
	m, err := manager.New(cluster, manager.Options{
		Scheme: scheme,
		Cache: cache.Options{DefaultTransform: cache.TransformStripManagedFields(), ByObject: map[client.Object]cache.ByObject{
			&Fleet{}: {Namespaces: map[string]cache.Config{o.namespace: {}}}}},
		LeaderElection:                *elects,
		LeaderElectionID:              "t4-operator",
		LeaderElectionNamespace:       o.namespace,
		LeaderElectionReleaseOnCancel: true,
		Metrics:                       metrics.Options{BindAddress: *metricsAddr},
		HealthProbeBindAddress:        *healthAddr,
	})
	if err != nil {
		return err
	}
	if o.kube, err = client.New(cluster, client.Options{Scheme: scheme, Mapper: m.GetRESTMapper(), HTTPClient: m.GetHTTPClient()}); err != nil {
		return err
	}
	core, err := typedcore.NewForConfigAndClient(cluster, m.GetHTTPClient())
	if err != nil {
		return err
	}
	o.readSecret = newSecretReader(core.RESTClient())
	// With metadata alone, one object that cannot be decoded does not stop the watch of all others.
	watch := func(kind client.Object, workers int, r reconcile.Reconciler) error {
		retries := workqueue.NewTypedItemExponentialFailureRateLimiter[reconcile.Request](200*time.Millisecond, min(o.resync, 30*time.Second))
		return builder.ControllerManagedBy(m).
			For(kind, builder.OnlyMetadata, builder.WithPredicates(predicate.GenerationChangedPredicate{})).
			WithOptions(controller.Options{MaxConcurrentReconciles: workers, RateLimiter: retries}).
			Complete(r)
	}
	err = errors.Join(watch(&Database{}, 16, o), watch(&Fleet{}, 2, reconcile.Func(o.reconcileFleet)),
		m.AddHealthzCheck("ping", healthz.Ping))
	if err != nil {
		return err
	}
	return m.Start(signals.SetupSignalHandler())
}
