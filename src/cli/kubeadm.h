/*
 * kubeadm.h - the client flag --kubeadm: the address and certificates of a control-plane machine.
 *
 * It is never assumed, because a command for another server could then change Kubernetes' data.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef CLI_KUBEADM_H
#define CLI_KUBEADM_H

#include "cli/command.h"

#define KUBEADM_DIR "/etc/kubernetes/pki"

/* Where this machine's member listens. */
const char *kubeadm_endpoint(void);
/* Fills in the absent certificates from f->kubeadm_dir.  With `may_lack`, they need not exist. */
t4_status kubeadm_use_certificates(struct pool *pool, struct client_flags *f,
                                   bool may_lack, struct error *error);

/* Fills in the client flags that are absent.  So does the program name etcdctl for the port. */
t4_status kubeadm_fill_flags(struct invocation *v, struct error *error);

#endif
