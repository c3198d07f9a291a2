/* The commands of quipu-bench, which main.c describes. Each returns an exit status. */
#ifndef QUIPU_TOOLS_QUIPU_BENCH_COMMANDS_H
#define QUIPU_TOOLS_QUIPU_BENCH_COMMANDS_H

#include "tools/quipu-bench/generator/options.h"

int bench_publish(const struct options *o);
int bench_populate(const struct options *o);
int bench_delivery(const struct options *o);
int bench_chat(const struct options *o);
int bench_groups(const struct options *o);
int bench_sync(const struct options *o);
int bench_idle(const struct options *o);

#endif
