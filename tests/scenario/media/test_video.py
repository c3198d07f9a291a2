"""Tests quipu-video, which extracts a poster frame from a video or removes its metadata, with
valid and invalid files made by ffmpeg. The last tests send videos with the terminal client."""

import base64
import json
import os
import random
import re
import resource
import struct
import subprocess

import pytest
from PIL import Image

from support.client.users import Users
from support.images import LOCATION, assert_upright, decode_image, encode_image, quadrant_image
from support.testenv import BUILD, SANITIZED, SLOW
from support.waiting import until

PROGRAM = BUILD / "quipu-video"
pytestmark = pytest.mark.skipif(not PROGRAM.exists(), reason="needs ffmpeg's libraries")
BROKEN, USAGE, REFUSED, TOO_LARGE = 1, 2, 3, 4
DEVICE = b"Maker of cameras"
TAGS = [a for tag in (f"location={LOCATION.decode()}",
                      f"com.apple.quicktime.make={DEVICE.decode()}",
                      f"title={LOCATION.decode()}", f"comment={DEVICE.decode()}",
                      "creation_time=2001-02-03T04:05:06Z") for a in ("-metadata", tag)]
AUDIO = ["-f", "lavfi", "-i", "sine=440:duration=2"]
# File name -> ffmpeg arguments for the audio input and the codecs.
FORMATS = {
    "h264.mp4": [*AUDIO, "-c:v", "libx264", "-c:a", "aac"],
    "hevc.mp4": ["-c:v", "libx265", "-tag:v", "hvc1", "-x265-params", "log-level=0"],
    "av1.mp4": ["-c:v", "libsvtav1", "-preset", "12"],
    "mpeg4.mp4": ["-c:v", "mpeg4"],
    "h264.mov": [*AUDIO, "-c:v", "libx264", "-c:a", "pcm_s16le"],
    "jpeg.mov": ["-c:v", "mjpeg"],
    "h263.3gp": ["-c:v", "h263", "-s", "176x144"],
    "h264.mkv": [*AUDIO, "-c:v", "libx264", "-c:a", "flac"],
    "vp8.webm": [*AUDIO, "-c:v", "libvpx", "-c:a", "libvorbis"],
    "vp9.webm": [*AUDIO, "-c:v", "libvpx-vp9", "-cpu-used", "8", "-c:a", "libopus"],
    "vorbis.mkv": [*AUDIO, "-c:v", "libtheora", "-q:v", "9", "-c:a", "libvorbis"],
    "theora.ogv": ["-f", "lavfi", "-i", "sine=440:duration=2:sample_rate=8000",
                   "-c:v", "libtheora", "-q:v", "9", "-c:a", "libvorbis"],
}


def ffmpeg(*args, **options):
    return subprocess.run(["ffmpeg", "-hide_banner", "-loglevel", "error", "-nostdin", "-y",
                           *map(str, args)], check=True, capture_output=True, timeout=120 * SLOW,
                          **options).stdout


def make_video(path, *codecs, seconds=2, image=None):
    """Writes a video of a still image, with metadata like that of a camera."""
    still = path.with_suffix(".png")
    still.write_bytes(encode_image(image or quadrant_image(), "PNG"))
    ffmpeg("-loop", 1, "-r", 10, "-t", seconds, "-i", still, *codecs, "-pix_fmt",
           "yuvj420p" if "mjpeg" in codecs else "yuv420p", *TAGS, "-metadata:s:v:0",
           f"handler_name={DEVICE.decode()}", "-movflags", "use_metadata_tags", path)
    still.unlink()
    return path


def run(file, *args, want=0, out=subprocess.PIPE):
    result = subprocess.run([PROGRAM, *args], stdin=file, stdout=out, stderr=subprocess.PIPE,
                            timeout=60 * SLOW)
    assert result.returncode == want, (result.returncode, result.stderr)
    assert not want or result.stderr.count(b"\n") == 1, result.stderr
    return result.stderr.decode() if want else result.stdout


def probe(path, want=0):
    """Returns the JSON header and the poster frame, or stderr if `want` is nonzero."""
    with path.open("rb") as file:
        output = run(file, want=want)
    if want:
        return output
    line, _, frame = output.partition(b"\n")
    report = json.loads(line)
    assert len(frame) == report["length"] and bool(frame) != bool(report["reason"])
    return {**report, "frame": frame}


def sanitize(path, to, want=0):
    with path.open("rb") as file, to.open("w+b") as out:
        return run(file, "--clean", want=want, out=out)


def packets(path):
    """Returns (stream, time in ms, hash) of each packet, except for cover images."""
    info = json.loads(subprocess.run(
        ["ffprobe", "-loglevel", "error", "-show_packets", "-show_data_hash", "md5", "-of", "json",
         "-show_entries", "packet=stream_index,pts_time,data_hash:stream=index:"
         "stream_disposition=attached_pic", path],
        check=True, capture_output=True, timeout=60 * SLOW).stdout)
    covers = {s["index"] for s in info["streams"] if s["disposition"]["attached_pic"]}
    return sorted(((p["stream_index"], round(1000 * float(p["pts_time"])), p["data_hash"])
                   for p in info["packets"] if p["stream_index"] not in covers),
                  key=lambda packet: packet[0])


def assert_same_packets(new, old):
    """Compares packets, with times relative to the first one because negative start times are
    shifted to 0. The tolerance covers Matroska's 1 ms resolution and the 7 ms Opus pre-skip."""
    assert [(p[0], p[2]) for p in new] == [(p[0], p[2]) for p in old]
    starts = [min(p[1] for p in packets) for packets in (new, old)]
    assert max(abs(a[1] - starts[0] - b[1] + starts[1]) for a, b in zip(new, old)) <= 8


@pytest.mark.parametrize("name", FORMATS)
def test_poster_is_extracted_and_metadata_is_removed(work_dir, name):
    old = make_video(work_dir / name, *FORMATS[name])
    new = work_dir / f"new-{name}".replace("ogv", "mkv")
    poster = probe(old)
    size = (192, 144) if "3gp" in name else (96, 64)    # H.263 has a pixel aspect ratio of 12:11
    assert (poster["width"], poster["height"]) == size, poster
    assert 1900 <= poster["duration"] <= 2200, poster
    assert_upright(decode_image(poster["frame"]), *size)
    sanitize(old, new)
    assert_same_packets(packets(new), packets(old))
    sanitized = new.read_bytes()
    assert LOCATION in old.read_bytes() and DEVICE in old.read_bytes()
    for word in (LOCATION, DEVICE, b"2001", b"creation", b"location"):
        assert word not in sanitized, word
    assert not re.search(rb"Lavf\d", sanitized)
    info = json.loads(subprocess.run(
        ["ffprobe", "-loglevel", "error", "-show_format", "-show_streams", "-of", "json", new],
        check=True, capture_output=True, timeout=60 * SLOW).stdout)
    tags = {k.lower() for part in (info["format"], *info["streams"])
            for k in part.get("tags", {})}
    assert tags <= {"major_brand", "minor_version", "compatible_brands", "encoder", "duration",
                    "language", "handler_name", "vendor_id"}, tags
    new_poster = probe(new)
    assert (new_poster["width"], new_poster["height"]) == size
    assert abs(new_poster["duration"] - poster["duration"]) < 60


def set_rotation(path, turns):
    """Sets the rotation matrix of the first track (ISO/IEC 14496-12, 8.3.2)."""
    data = bytearray(path.read_bytes())
    at = data.index(b"tkhd") + 4 + 40
    a, b, c, d = [(1, 0, 0, 1), (0, 1, -1, 0), (-1, 0, 0, -1), (0, -1, 1, 0)][turns]
    struct.pack_into(">9i", data, at, a << 16, b << 16, 0, c << 16, d << 16, 0, 0, 0, 1 << 30)
    path.write_bytes(data)


@pytest.mark.parametrize("turns", range(4))
def test_rotation_is_applied_and_preserved(work_dir, turns):
    inverse = [None, Image.Transpose.ROTATE_90, Image.Transpose.ROTATE_180,
               Image.Transpose.ROTATE_270][turns]
    stored = quadrant_image().transpose(inverse) if inverse is not None else quadrant_image()
    path, new = make_video(work_dir / "a.mp4", "-c:v", "libx264", image=stored), work_dir / "b.mp4"
    set_rotation(path, turns)
    sanitize(path, new)
    for variant in (path, new):
        poster = probe(variant)
        assert (poster["width"], poster["height"]) == (96, 64)
        assert_upright(decode_image(poster["frame"]))


def test_pixel_aspect_ratio_is_applied(work_dir):
    poster = probe(make_video(work_dir / "a.mkv", "-c:v", "libx264", "-vf", "scale=48:64,setsar=2"))
    assert (poster["width"], poster["height"]) == (96, 64)
    assert_upright(decode_image(poster["frame"]))


def test_poster_skips_a_black_opening(work_dir):
    path = work_dir / "a.mp4"
    ffmpeg("-f", "lavfi", "-i", "color=black:s=96x64:r=10:d=4", "-f", "lavfi", "-i",
           "testsrc=s=96x64:r=10:d=6", "-filter_complex", "concat", "-g", 5, path)
    assert max(decode_image(probe(path)["frame"]).convert("L").getextrema()) > 150


def test_poster_of_a_large_video_is_scaled_down(work_dir):
    path = work_dir / "a.mp4"
    ffmpeg("-f", "lavfi", "-i", "testsrc2=s=3840x2160:r=5:d=1", "-c:v", "libx264", "-preset",
           "ultrafast", path)
    poster = probe(path)
    assert (poster["width"], poster["height"]) == (3840, 2160)
    assert decode_image(poster["frame"]).size == (640, 360)


def test_covers_and_chapters_are_removed_but_languages_are_kept(work_dir):
    path, new, cover = work_dir / "a.mkv", work_dir / "b.mkv", work_dir / "cover.jpg"
    cover.write_bytes(encode_image(quadrant_image(), "JPEG", comment=LOCATION))
    chapters = work_dir / "chapters"
    chapters.write_bytes(b";FFMETADATA1\n[CHAPTER]\nTIMEBASE=1/1\nSTART=0\nEND=1\ntitle=" +
                         LOCATION)
    ffmpeg("-i", make_video(work_dir / "video.mp4", "-c:v", "libx264"), *AUDIO, "-i", chapters,
           "-map", 0, "-map", 1, "-map_metadata", 2, "-map_chapters", 2,
           "-metadata:s:a:0", "language=swe",
           "-attach", cover, "-metadata:s:t", "mimetype=image/jpeg", path)
    assert path.read_bytes().count(LOCATION) >= 2
    sanitize(path, new)
    sanitized = new.read_bytes()
    assert LOCATION not in sanitized and b"swe" in sanitized
    assert_same_packets(packets(new), packets(path))


def test_wrong_packet_duration_does_not_lengthen_the_video(work_dir):
    """ffmpeg computes a duration of six days for the last audio packet of this file."""
    path, new = work_dir / "a.ogv", work_dir / "b.mkv"
    ffmpeg("-f", "lavfi", "-i", "testsrc2=s=96x64:d=0.2:r=10", "-f", "lavfi", "-i",
           "sine=d=0.2:sample_rate=8000", "-c:v", "libtheora", "-c:a", "libvorbis", path)
    sanitize(path, new)
    assert 200 <= probe(new)["duration"] < 400


def test_timecode_track_is_removed(work_dir):
    """The timecode is a data track, like the tracks that hold GPS and sensor readings."""
    path, new = work_dir / "a.mov", work_dir / "b.mov"
    ffmpeg("-i", make_video(work_dir / "video.mp4", "-c:v", "libx264"), "-c", "copy", "-timecode",
           "21:14:07:00", path)
    assert b"tmcd" in path.read_bytes()
    sanitize(path, new)
    assert b"tmcd" not in new.read_bytes()
    assert_same_packets(packets(new), [p for p in packets(path) if p[0] == 0])


# ---- Invalid input -----------------------------------------------------------------------

def test_files_that_are_not_videos_are_rejected(work_dir):
    path, new = work_dir / "a.mp4", work_dir / "b.mp4"
    for data, message in ((b"", "not supported"),
                          (encode_image(quadrant_image(), "PNG"), "not supported"),
                          (b"#EXTM3U\n#EXTINF:1,\nfile:///etc/passwd\n" * 9, "not supported"),
                          (b"ffconcat version 1.0\nfile /etc/passwd\n" * 9, "not supported")):
        path.write_bytes(data)
        assert message in probe(path, want=REFUSED)
        assert message in sanitize(path, new, want=REFUSED)
    sound = work_dir / "a.mka"
    ffmpeg(*AUDIO, sound)
    assert "no video stream" in probe(sound, want=REFUSED)


def test_truncated_mp4_is_rejected(work_dir):
    """Truncation removes either the index or, with faststart, samples that the index lists."""
    path, new = work_dir / "a.mp4", work_dir / "b.mp4"
    for flags in ((), ("-movflags", "+faststart")):
        data = make_video(work_dir / "intact.mp4", *FORMATS["h264.mp4"], *flags).read_bytes()
        for part in (0.1, 0.5, 0.95):
            path.write_bytes(data[:int(len(data) * part)])
            sanitize(path, new, want=BROKEN)


def test_video_without_frames_has_no_poster(work_dir):
    path = work_dir / "a.mp4"
    ffmpeg("-f", "lavfi", "-i", "testsrc=d=0.2", "-c:v", "libx264", "-frames:v", 0,
           "-movflags", "empty_moov", path)
    with path.open("rb") as file:
        result = subprocess.run([PROGRAM], stdin=file, capture_output=True, timeout=60)
    assert result.returncode in (0, BROKEN), result
    assert result.returncode or json.loads(result.stdout)["length"] == 0


def test_oversized_frame_header_is_not_decoded(work_dir):
    """The JPEG headers inside a small video are patched to claim 65,535 x 65,535 pixels."""
    path = make_video(work_dir / "a.mov", "-c:v", "mjpeg", seconds=0.5)
    size = struct.pack(">HH", 64, 96)
    data = path.read_bytes()
    assert data.count(b"\x08" + size) >= 5
    path.write_bytes(data.replace(b"\x08" + size, b"\x08\xff\xff\xff\xff"))
    before = resource.getrusage(resource.RUSAGE_CHILDREN).ru_utime
    assert probe(path)["length"] == 0
    assert resource.getrusage(resource.RUSAGE_CHILDREN).ru_utime - before < 3 * SLOW


@pytest.mark.parametrize("args, want", [((), 0), (("--clean",), TOO_LARGE)])
def test_endless_input_terminates(work_dir, args, want):
    path = work_dir / "a.mkv"
    ffmpeg("-f", "lavfi", "-i", "testsrc2=s=640x480:d=1", "-c:v", "mjpeg", "-q:v", "1", path)
    with subprocess.Popen(["ffmpeg", "-loglevel", "quiet", "-nostdin", "-stream_loop", "-1", "-i",
                           path, "-c", "copy", "-f", "matroska", "-"],
                          stdout=subprocess.PIPE) as endless:
        with (work_dir / "new").open("w+b") as out:
            report = run(endless.stdout, *args, want=want, out=out)
        endless.kill()
    if want:
        assert "cannot write the output video: File too large" in report
        return
    line, _, frame = (work_dir / "new").read_bytes().partition(b"\n")
    assert json.loads(line)["duration"] <= 1000 and decode_image(frame).size == (640, 480)


def test_random_corruption_never_causes_a_crash(work_dir):
    """Overwrites random bytes, mostly near the start and end, where the container data is."""
    rng, new = random.Random(11), work_dir / "new"
    for name in ("h264.mp4", "vp9.webm", "theora.ogv"):
        data = make_video(work_dir / name, *FORMATS[name]).read_bytes()
        for _ in range(3 if SANITIZED else 8):
            bad = bytearray(data)
            for _ in range(rng.choice([1, 5, 50])):
                at = rng.choice([rng.randrange(min(4096, len(bad))), rng.randrange(len(bad)),
                                 len(bad) - 1 - rng.randrange(2048)])
                bad[at] = rng.randrange(256)
            (work_dir / "bad").write_bytes(bad)
            for args in ((), ("--clean",)):
                with (work_dir / "bad").open("rb") as file, new.open("w+b") as out:
                    result = subprocess.run([PROGRAM, *args], stdin=file, stdout=out,
                                            stderr=subprocess.PIPE, timeout=60 * SLOW)
                assert result.returncode in (0, BROKEN, REFUSED, TOO_LARGE), result


def test_sandbox_is_active_before_input_is_read():
    with subprocess.Popen([PROGRAM, "--require-sandbox"], stdin=subprocess.PIPE,
                          stdout=subprocess.PIPE, stderr=subprocess.PIPE) as child:
        def status():
            with open(f"/proc/{child.pid}/status") as file:
                return dict(line.rstrip("\n").split(":\t", 1) for line in file)
        until(lambda: status()["Seccomp"] == "2", "the seccomp filter")
        assert status()["NoNewPrivs"] == "1" and status()["Threads"] == "1"
        if os.geteuid() == 0:
            assert sorted(os.listdir(f"/proc/{child.pid}/fd")) == ["0", "1", "2"]
        assert child.communicate(b"")[1].startswith(b"quipu-video: the container format")


# ---- Sending videos with quipu -----------------------------------------------------------

@pytest.fixture
def users(node, work_dir):
    return Users(node, work_dir / "users")


def test_sent_video_has_a_poster_and_no_metadata(users, work_dir):
    path = make_video(work_dir / "trip.mp4", *FORMATS["h264.mp4"])
    assert not users.run("alice", "--file", path, "send", "bob").stderr.count("thumbnail")
    users.run("alice", "--original", "--file", path, "send", "bob")
    (work_dir / "MOV_0001").write_bytes(path.read_bytes())    # a name without an extension
    users.run("alice", "--file", work_dir / "MOV_0001", "send", "bob")
    video, original, unnamed = [f for m in users.json("bob", "--sync", "follow")
                                for f in m.get("attachments", [])]
    assert (video["mediaType"], video["width"], video["height"]) == ("video/mp4", 96, 64)
    assert 1900 <= video["durationMs"] <= 2200 and len(video["blurhash"]) == 28
    assert_upright(decode_image(base64.b64decode(video["thumbnail"])))
    assert not original["thumbnail"]
    downloads = work_dir / "downloads"
    downloads.mkdir()
    users.run("bob", "--output", downloads, "get", 1, 2, 3)
    assert (downloads / "MOV_0001").read_bytes() == (downloads / "trip.mp4").read_bytes()
    assert (unnamed["mediaType"], unnamed["thumbnail"]) == (video["mediaType"], video["thumbnail"])
    assert_same_packets(packets(downloads / "trip.mp4"), packets(path))
    assert LOCATION not in (downloads / "trip.mp4").read_bytes()
    assert (downloads / "trip (2).mp4").read_bytes() == path.read_bytes()
    assert len(os.listdir(users.home / "alice" / "attachments")) == 3    # no temporary copies


def test_video_that_cannot_be_sanitized_is_not_sent(users, work_dir):
    intact = make_video(work_dir / "intact.mp4", *FORMATS["h264.mp4"]).read_bytes()
    (work_dir / "truncated.mp4").write_bytes(intact[:len(intact) // 2])
    result = users.run("alice", "--file", work_dir / "truncated.mp4", "send", "bob", want=1)
    assert "truncated.mp4: cannot parse the video" in result.stderr
    assert "--original to send it" in result.stderr
    users.run("alice", "--original", "--file", work_dir / "truncated.mp4", "send", "bob")
    assert len(users.json("bob", "--sync", "get")) == 1
    # A video with an unsupported codec is sanitized and sent, but has no poster.
    path = work_dir / "old.mov"
    ffmpeg("-f", "lavfi", "-i", "testsrc=d=1", "-c:v", "qtrle", path)
    result = users.run("alice", "--file", path, "send", "bob")
    assert "old.mov will be sent without a thumbnail" in result.stderr
