/*
 * scale.c - see scale.h.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "base/scale.h"

unsigned scale_shift;
