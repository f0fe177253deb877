/*
 * switch.h - chooses between the correct code and a wrong change at run time.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef MUTATION_SWITCH_H
#define MUTATION_SWITCH_H

/* Weak, because some tests compile single files of the server themselves. */
__attribute__((weak)) _Bool mutation_switch(int number, _Bool correct, _Bool wrong);

/* As a function, it has each argument once, so nested changes do not multiply the code. */
static __attribute__((noinline, unused)) _Bool
MUTATION(int number, _Bool correct, _Bool wrong)
{
    return mutation_switch ? mutation_switch(number, correct, wrong) : correct;
}

#endif
