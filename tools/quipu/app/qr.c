/* Draws QR codes (ISO/IEC 18004) with Unicode half blocks. Each character holds two modules,
 * one above the other, which makes them square.
 *
 * Many scanners need a dark code on a light background with a quiet zone of four modules.
 * Terminals usually draw light on dark, so the blocks represent the light modules. On a
 * terminal the colors are set explicitly, in case it has a light theme. */
#include "tools/quipu/app/qr.h"
#include "tools/quipu/app/view.h"

#include <qrencode.h>
#include <stdio.h>
#include <sys/ioctl.h>

enum { QUIET_ZONE = 4 };

static bool is_light(const QRcode *q, int x, int y)
{
	if (x < 0 || y < 0 || x >= q->width || y >= q->width)
		return true;
	return !(q->data[y * q->width + x] & 1);
}

static void draw_code(const QRcode *q, bool colors)
{
	static const char *const halves[] = { " ", "▄", "▀", "█" };
	int x, y;

	for (y = -QUIET_ZONE; y < q->width + QUIET_ZONE; y += 2) {
		fputs(colors ? "\033[1;37;40m" : "", stdout);
		for (x = -QUIET_ZONE; x < q->width + QUIET_ZONE; x++)
			fputs(halves[2 * is_light(q, x, y) + is_light(q, x, y + 1)], stdout);
		puts(colors ? "\033[0m" : "");
	}
}

void qr_show(const struct options *o, const char *text)
{
	bool tty = view_is_terminal();
	struct winsize w = { 0 };
	QRcode *q;

	if (o->json || (!tty && !o->qr))
		return;
	q = QRcode_encodeString8bit(text, 0, QR_ECLEVEL_L);
	if (!q)
		return; /* out of memory, or the text is too long */
	if (tty && !o->qr && ioctl(1, TIOCGWINSZ, &w) == 0 && w.ws_col &&
	    w.ws_col < q->width + 2 * QUIET_ZONE)
		printf("[Widen the window to %d columns to see a QR code]\n",
		       q->width + 2 * QUIET_ZONE);
	else
		draw_code(q, tty);
	QRcode_free(q);
}
