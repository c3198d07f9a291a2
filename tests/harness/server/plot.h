/* Line charts in SVG: vertically stacked panels over the same time range. */
#ifndef QUIPU_TESTS_HARNESS_SERVER_PLOT_H
#define QUIPU_TESTS_HARNESS_SERVER_PLOT_H

#include "base/err.h"

#include <stddef.h>

#define PLOT_LINES_MAX 9

struct plot_panel {
	const char *title, *unit;
	unsigned n_lines;
	const char *names[PLOT_LINES_MAX];
	const double *values[PLOT_LINES_MAX]; /* one non-negative value per sample */
};

/* Writes the chart to `path`. `minutes` holds the times of the n >= 2 samples in ascending
 * order. Returns 0 or an ERR_* code. */
int plot_write(const char *path, const char *title, const double *minutes, size_t n,
	       const struct plot_panel *panels, unsigned n_panels, struct err *e);

#endif
