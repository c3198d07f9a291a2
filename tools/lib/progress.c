/* A terminal progress bar and a rate limiter for blocking file copies. */
#include "tools/lib/progress.h"
#include "base/clock.h"

#include <inttypes.h>
#include <stdio.h>
#include <string.h>
#include <time.h>
#include <unistd.h>

#define REDRAW_INTERVAL_US 200000
#define BAR_WIDTH 30

void progress_begin(struct progress *p, const char *label, uint64_t total, bool quiet)
{
	uint64_t rate = p->rate;

	memset(p, 0, sizeof *p);
	p->rate = rate;
	p->label = label;
	p->total = total;
	p->quiet = quiet || !isatty(STDERR_FILENO);
	p->started_us = clock_us(&clock_real);
}

static void draw_bar(struct progress *p, uint64_t now)
{
	double s = (double)(now - p->started_us) / 1e6 + 1e-6;
	double rate = (double)p->done / s, fraction;
	uint64_t total = p->total > p->done ? p->total : p->done, left;
	char bar[BAR_WIDTH + 1];
	unsigned i;

	fraction = total ? (double)p->done / (double)total : 1;
	for (i = 0; i < BAR_WIDTH; i++)
		bar[i] = i < (unsigned)(fraction * BAR_WIDTH) ? '#' : '.';
	bar[BAR_WIDTH] = 0;
	left = rate > 1 ? (uint64_t)((double)(total - p->done) / rate) : 0;
	fprintf(stderr,
		"\r%s [%s] %3.0f %%  %.1f of %.1f MiB  %.1f MiB/s  %" PRIu64 ":%02" PRIu64
		" left \033[K",
		p->label, bar, fraction * 100, (double)p->done / (1 << 20),
		(double)total / (1 << 20), rate / (1 << 20), left / 60, left % 60);
	fflush(stderr);
	p->shown = true;
	p->shown_us = now;
}

void progress_add(struct progress *p, uint64_t bytes, bool throttle)
{
	uint64_t now = clock_us(&clock_real), due;

	p->done += bytes;
	if (throttle && p->rate) {
		p->limited += bytes;
		due = p->started_us + (uint64_t)((double)p->limited / (double)p->rate * 1e6);
		if (due > now) {
			struct timespec t = { (time_t)((due - now) / 1000000),
					      (long)((due - now) % 1000000 * 1000) };

			nanosleep(&t, NULL);
			now = clock_us(&clock_real);
		} else if (now - due > 1000000) {
			/* Limit the unused allowance to one second of data. */
			p->limited = (uint64_t)((double)(now - 1000000 - p->started_us) / 1e6 *
						(double)p->rate);
		}
	}
	if (!p->quiet && now - p->shown_us >= REDRAW_INTERVAL_US)
		draw_bar(p, now);
}

void progress_end(struct progress *p)
{
	if (!p->shown)
		return;
	draw_bar(p, clock_us(&clock_real));
	fputc('\n', stderr);
}
