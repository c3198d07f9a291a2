#include "tools/quipu-video/input.h"

#include <errno.h>
#include <stdio.h>
#include <string.h>
#include <unistd.h>

#define BUFFER 65536

/* By decoders' names: what phones, cameras and browsers make.  The libraries know some five
 * hundred more, which nobody here runs. */
#define DECODERS "h264,hevc,vp8,vp9,libdav1d,theora,mpeg4,h263,mjpeg"

static char last[200]; /* of ffmpeg's complaints */

static void on_log(void *of, int level, const char *format, va_list args)
{
	(void)of;
	if (level <= AV_LOG_ERROR)
		vsnprintf(last, sizeof last, format, args);
}

void input_start(void)
{
	av_log_set_callback(on_log);
}

int input_broken(const char *what, int av, struct err *e)
{
	char text[AV_ERROR_MAX_STRING_SIZE] = "";

	if (av == AVERROR(ENOMEM))
		return err_set(e, ERR_TOO_LARGE, "%s: it needs more memory than it may have", what);
	av_strerror(av, text, sizeof text);
	last[strcspn(last, "\n")] = 0;
	return err_set(e, ERR_FORMAT, "%s: %s%s%s", what, text, *last ? ": " : "", last);
}

/* ---- one descriptor ------------------------------------------------------------------ */

static int fd_of(void *arg)
{
	return (int)(intptr_t)arg;
}

static int on_read(void *arg, uint8_t *p, int n)
{
	ssize_t got;

	do
		got = read(fd_of(arg), p, (size_t)n);
	while (got < 0 && errno == EINTR);
	return got < 0 ? AVERROR(errno) : got ? (int)got : AVERROR_EOF;
}

static int64_t on_seek(void *arg, int64_t to, int whence)
{
	off_t now, size;

	if (whence & AVSEEK_SIZE) {
		now = lseek(fd_of(arg), 0, SEEK_CUR);
		size = lseek(fd_of(arg), 0, SEEK_END);
		if (now < 0 || size < 0 || lseek(fd_of(arg), now, SEEK_SET) < 0)
			return AVERROR(errno);
		return size;
	}
	now = lseek(fd_of(arg), to, whence & ~AVSEEK_FORCE);
	return now < 0 ? AVERROR(errno) : now;
}

/* Some formats name other files, or hosts.  The sandbox would refuse too. */
static int on_open(AVFormatContext *f, AVIOContext **io, const char *url, int flags,
		   AVDictionary **options)
{
	(void)f, (void)io, (void)url, (void)flags, (void)options;
	return AVERROR(EPERM);
}

/* ---- what it is ------------------------------------------------------------------------ */

static bool is_box(const uint8_t *name)
{
	static const char names[][5] = { "ftyp", "moov", "mdat", "wide", "free", "skip" };
	size_t i;

	for (i = 0; i < sizeof names / sizeof names[0]; i++)
		if (!memcmp(name, names[i], 4))
			return true;
	return false;
}

/* The demuxer's name, chosen here: probing would ask all that the library has.  QuickTime
 * files may begin without a brand (ISO/IEC 14496-12, 4.3); EBML names its document type
 * in its first element (RFC 8794, 11.2.4). */
static const char *kind(struct input *in)
{
	const uint8_t *h = in->head;

	if (in->head_len < sizeof in->head)
		return NULL;
	if (is_box(h + 4)) {
		in->muxer = memcmp(h + 4, "ftyp", 4) || !memcmp(h + 8, "qt  ", 4) ? "mov" :
			    !memcmp(h + 8, "3g", 2)				  ? "3gp" :
										    "mp4";
		return "mov";
	}
	if (!memcmp(h, "\x1a\x45\xdf\xa3", 4)) {
		in->muxer = memmem(h, in->head_len, "webm", 4) ? "webm" : "matroska";
		return "matroska";
	}
	/* ffmpeg writes no frames without bytes, which stand for pauses in an Ogg film: the
	 * times would be wrong. */
	in->muxer = "matroska";
	return memcmp(h, "OggS", 4) ? NULL : "ogg";
}

static int judge(const struct input *in, struct err *e)
{
	unsigned i;

	if (in->f->nb_streams > CLIP_STREAMS_MAX)
		return err_set(e, ERR_TOO_LARGE, "%u streams, over %d", in->f->nb_streams,
			       CLIP_STREAMS_MAX);
	for (i = 0; i < in->f->nb_streams; i++)
		if (in->f->streams[i]->codecpar->codec_type == AVMEDIA_TYPE_VIDEO)
			return 0;
	return err_set(e, ERR_INVALID, "there is no film in it");
}

int input_open(struct input *in, int fd, struct err *e)
{
	AVDictionary *options = NULL;
	const AVInputFormat *demuxer;
	const char *name;
	int rv;

	in->f = avformat_alloc_context();
	in->f->pb = avio_alloc_context(av_malloc(BUFFER), BUFFER, 0, (void *)(intptr_t)fd, on_read,
				       NULL, on_seek);
	in->f->pb->seekable = lseek(fd, 0, SEEK_CUR) < 0 ? 0 : AVIO_SEEKABLE_NORMAL;
	in->f->io_open = on_open;
	rv = avio_read(in->f->pb, in->head, sizeof in->head);
	in->head_len = rv > 0 ? (size_t)rv : 0;
	name = kind(in);
	if (!name)
		return err_set(e, ERR_INVALID,
			       "not a clip that is let through; mp4, mov, 3gp, "
			       "mkv, webm and ogv are");
	if (avio_seek(in->f->pb, 0, SEEK_SET) < 0)
		return err_set(e, ERR_FORMAT, "it cannot be read from its start");
	demuxer = av_find_input_format(name);
	av_dict_set(&options, "codec_whitelist", DECODERS, 0);
	av_dict_set(&options, "protocol_whitelist", "none", 0);
	rv = avformat_open_input(&in->f, "", demuxer, &options);
	av_dict_free(&options);
	if (rv < 0)
		return input_broken("broken", rv, e);
	rv = avformat_find_stream_info(in->f, NULL);
	if (rv < 0)
		return input_broken("broken", rv, e);
	*last = 0; /* of decoders that are not on the list, and not needed */
	return judge(in, e);
}
