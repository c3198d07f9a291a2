/* Opens an untrusted video with a restricted set of FFmpeg demuxers and decoders. */
#include "base/media/video_job.h"
#include "tools/quipu-video/input.h"

#include <errno.h>
#include <stdio.h>
#include <string.h>
#include <unistd.h>

#define IO_BUFFER_SIZE 65536

/* Only the codecs that phones, cameras and browsers produce are enabled, to limit the attack
 * surface. */
#define DECODERS "h264,hevc,vp8,vp9,libdav1d,theora,mpeg4,h263,mjpeg"

static char last_error[200]; /* the most recent error that FFmpeg logged */

static void on_log(void *context, int level, const char *format, va_list args)
{
	(void)context;
	if (level <= AV_LOG_ERROR)
		vsnprintf(last_error, sizeof last_error, format, args);
}

void input_init(void)
{
	av_log_set_callback(on_log);
}

int input_error(const char *operation, int av_error, struct err *e)
{
	char text[AV_ERROR_MAX_STRING_SIZE] = "";

	if (av_error == AVERROR(ENOMEM))
		return err_set(e, ERR_TOO_LARGE, "%s: memory limit exceeded", operation);
	av_strerror(av_error, text, sizeof text);
	last_error[strcspn(last_error, "\n")] = 0;
	return err_set(e, ERR_FORMAT, "%s: %s%s%s", operation, text, *last_error ? ": " : "",
		       last_error);
}

/* ---- I/O callbacks ----------------------------------------------------------------------- */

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

/* Some containers refer to other files or URLs. Opening them is forbidden. */
static int on_open(AVFormatContext *f, AVIOContext **io, const char *url, int flags,
		   AVDictionary **options)
{
	(void)f, (void)io, (void)url, (void)flags, (void)options;
	return AVERROR(EPERM);
}

/* ---- Container detection ----------------------------------------------------------------- */

static bool is_mp4_box(const uint8_t *name)
{
	static const char names[][5] = { "ftyp", "moov", "mdat", "wide", "free", "skip" };
	size_t i;

	for (i = 0; i < sizeof names / sizeof names[0]; i++)
		if (!memcmp(name, names[i], 4))
			return true;
	return false;
}

/* Sets in->muxer and returns the demuxer's name, or NULL. FFmpeg's own probing would run every
 * demuxer on the input. QuickTime files may lack the ftyp box (ISO/IEC 14496-12, section 4.3).
 * An EBML header contains the document type (RFC 8794, section 11.2.4). */
static const char *detect_container(struct input *in)
{
	const uint8_t *h = in->magic;

	if (in->magic_len < sizeof in->magic)
		return NULL;
	if (is_mp4_box(h + 4)) {
		in->muxer = memcmp(h + 4, "ftyp", 4) || !memcmp(h + 8, "qt  ", 4) ? "mov" :
			    !memcmp(h + 8, "3g", 2)				  ? "3gp" :
										    "mp4";
		return "mov";
	}
	if (!memcmp(h, "\x1a\x45\xdf\xa3", 4)) {
		in->muxer = memmem(h, in->magic_len, "webm", 4) ? "webm" : "matroska";
		return "matroska";
	}
	/* Ogg is remuxed to Matroska. FFmpeg drops the empty packets that represent repeated
	 * frames in Ogg, so an Ogg copy would have wrong timestamps. */
	in->muxer = "matroska";
	return memcmp(h, "OggS", 4) ? NULL : "ogg";
}

static int validate_streams(const struct input *in, struct err *e)
{
	unsigned i;

	if (in->f->nb_streams > VIDEO_STREAMS_MAX)
		return err_set(e, ERR_TOO_LARGE, "the file has %u streams, the limit is %d",
			       in->f->nb_streams, VIDEO_STREAMS_MAX);
	for (i = 0; i < in->f->nb_streams; i++)
		if (in->f->streams[i]->codecpar->codec_type == AVMEDIA_TYPE_VIDEO)
			return 0;
	return err_set(e, ERR_INVALID, VIDEO_NO_STREAM);
}

int input_open(struct input *in, int fd, struct err *e)
{
	AVDictionary *options = NULL;
	const AVInputFormat *demuxer;
	const char *name;
	int rv;

	in->f = avformat_alloc_context();
	in->f->pb = avio_alloc_context(av_malloc(IO_BUFFER_SIZE), IO_BUFFER_SIZE, 0,
				       (void *)(intptr_t)fd, on_read, NULL, on_seek);
	in->f->pb->seekable = lseek(fd, 0, SEEK_CUR) < 0 ? 0 : AVIO_SEEKABLE_NORMAL;
	in->f->io_open = on_open;
	rv = avio_read(in->f->pb, in->magic, sizeof in->magic);
	in->magic_len = rv > 0 ? (size_t)rv : 0;
	name = detect_container(in);
	if (!name)
		return err_set(e, ERR_INVALID,
			       "the container format is not supported; the supported formats are "
			       "MP4, MOV, 3GP, Matroska, WebM and Ogg");
	if (avio_seek(in->f->pb, 0, SEEK_SET) < 0)
		return err_set(e, ERR_FORMAT, "cannot seek to the start of the video");
	demuxer = av_find_input_format(name);
	av_dict_set(&options, "codec_whitelist", DECODERS, 0);
	av_dict_set(&options, "protocol_whitelist", "none", 0);
	rv = avformat_open_input(&in->f, "", demuxer, &options);
	av_dict_free(&options);
	if (rv < 0)
		return input_error("cannot parse the video", rv, e);
	rv = avformat_find_stream_info(in->f, NULL);
	if (rv < 0)
		return input_error("cannot parse the video", rv, e);
	*last_error = 0; /* discard errors about disabled decoders, which are not needed */
	return validate_streams(in, e);
}
