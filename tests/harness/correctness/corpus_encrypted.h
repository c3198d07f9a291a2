/* The end-to-end encrypted variant of `quipu-harness corpus`. */
#ifndef QUIPU_TESTS_HARNESS_CORRECTNESS_CORPUS_ENCRYPTED_H
#define QUIPU_TESTS_HARNESS_CORRECTNESS_CORPUS_ENCRYPTED_H

#include "tests/harness/common/commands.h"
#include "tests/harness/common/traffic.h"

/* Sends and verifies the messages of `t`, prints a report and returns the exit status. */
int bench_corpus_encrypted(const struct harness_options *o, struct traffic *t);

#endif
