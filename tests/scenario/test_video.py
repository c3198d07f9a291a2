"""quipu-video with films that ffmpeg made, good and bad; and the same between people."""

import base64
import json
import os
import random
import re
import resource
import signal
import struct
import subprocess

import pytest
from PIL import Image

from lib.checked import BUILD, CHECKED, SLOW
from lib.waiting import until
from test_image import PLACE, corners, encoded, is_upright, opened
from test_quipu import People

PROGRAM = BUILD / "quipu-video"
pytestmark = pytest.mark.skipif(not PROGRAM.exists(), reason="needs ffmpeg's libraries")
BROKEN, USAGE, REFUSED, TOO_LARGE = 1, 2, 3, 4
DEVICE = b"Maker of cameras"
TAGS = [a for tag in (f"location={PLACE.decode()}", f"com.apple.quicktime.make={DEVICE.decode()}",
                      f"title={PLACE.decode()}", f"comment={DEVICE.decode()}",
                      "creation_time=2001-02-03T04:05:06Z") for a in ("-metadata", tag)]
SOUND = ["-f", "lavfi", "-i", "sine=440:duration=2"]
# Name, what comes with the picture, codecs.
KINDS = {
    "h264.mp4": [*SOUND, "-c:v", "libx264", "-c:a", "aac"],
    "hevc.mp4": ["-c:v", "libx265", "-tag:v", "hvc1", "-x265-params", "log-level=0"],
    "av1.mp4": ["-c:v", "libsvtav1", "-preset", "12"],
    "mpeg4.mp4": ["-c:v", "mpeg4"],
    "h264.mov": [*SOUND, "-c:v", "libx264", "-c:a", "pcm_s16le"],
    "jpeg.mov": ["-c:v", "mjpeg"],
    "h263.3gp": ["-c:v", "h263", "-s", "176x144"],
    "h264.mkv": [*SOUND, "-c:v", "libx264", "-c:a", "flac"],
    "vp8.webm": [*SOUND, "-c:v", "libvpx", "-c:a", "libvorbis"],
    "vp9.webm": [*SOUND, "-c:v", "libvpx-vp9", "-cpu-used", "8", "-c:a", "libopus"],
    "vorbis.mkv": [*SOUND, "-c:v", "libtheora", "-q:v", "9", "-c:a", "libvorbis"],
    "theora.ogv": ["-f", "lavfi", "-i", "sine=440:duration=2:sample_rate=8000",
                   "-c:v", "libtheora", "-q:v", "9", "-c:a", "libvorbis"],
}


def ffmpeg(*args, **more):
    return subprocess.run(["ffmpeg", "-hide_banner", "-loglevel", "error", "-nostdin", "-y",
                           *map(str, args)], check=True, capture_output=True, timeout=120 * SLOW,
                          **more).stdout


def film(path, *codecs, seconds=2, picture=None):
    """One that shows corners(), as a camera would leave it."""
    still = path.with_suffix(".png")
    still.write_bytes(encoded(picture or corners(), "PNG"))
    ffmpeg("-loop", 1, "-r", 10, "-t", seconds, "-i", still, *codecs, "-pix_fmt",
           "yuvj420p" if "mjpeg" in codecs else "yuv420p", *TAGS, "-metadata:s:v:0",
           f"handler_name={DEVICE.decode()}", "-movflags", "use_metadata_tags", path)
    still.unlink()
    return path


def run(file, *args, want=0, out=subprocess.PIPE):
    done = subprocess.run([PROGRAM, *args], stdin=file, stdout=out, stderr=subprocess.PIPE,
                          timeout=60 * SLOW)
    assert done.returncode == want, (done.returncode, done.stderr)
    assert not want or done.stderr.count(b"\n") == 1, done.stderr
    return done.stderr.decode() if want else done.stdout


def look(path, want=0):
    with path.open("rb") as file:
        answer = run(file, want=want)
    if want:
        return answer
    line, _, frame = answer.partition(b"\n")
    said = json.loads(line)
    assert len(frame) == said["length"] and bool(frame) != bool(said["why"])
    return {**said, "frame": frame}


def clean(path, to, want=0):
    with path.open("rb") as file, to.open("w+b") as out:
        return run(file, "--clean", want=want, out=out)


def packets(path):
    """Stream, times in ms, and the hash of what goes into the decoders; covers do not."""
    told = json.loads(subprocess.run(
        ["ffprobe", "-loglevel", "error", "-show_packets", "-show_data_hash", "md5", "-of", "json",
         "-show_entries", "packet=stream_index,pts_time,data_hash:stream=index:"
         "stream_disposition=attached_pic", path],
        check=True, capture_output=True, timeout=60 * SLOW).stdout)
    covers = {s["index"] for s in told["streams"] if s["disposition"]["attached_pic"]}
    return sorted(((p["stream_index"], round(1000 * float(p["pts_time"])), p["data_hash"])
                   for p in told["packets"] if p["stream_index"] not in covers),
                  key=lambda packet: packet[0])


def same_film(new, old):
    """To a few ms: Matroska's clock has one, and ffmpeg moves Opus by its lead, 7 ms.  What
    began before 0 begins there now, and all the rest with it."""
    assert [(p[0], p[2]) for p in new] == [(p[0], p[2]) for p in old]
    began = [min(p[1] for p in packets) for packets in (new, old)]
    assert max(abs(a[1] - began[0] - b[1] + began[1]) for a, b in zip(new, old)) <= 8


@pytest.mark.parametrize("name", KINDS)
def test_it_shows_a_frame_and_forgets_the_rest(folder, name):
    old, new = film(folder / name, *KINDS[name]), folder / f"new-{name}".replace("ogv", "mkv")
    seen = look(old)
    size = (192, 144) if "3gp" in name else (96, 64)    # its pixels are 12 by 11
    assert (seen["width"], seen["height"]) == size and 1900 <= seen["duration"] <= 2200, seen
    is_upright(opened(seen["frame"]), *size)
    clean(old, new)
    same_film(packets(new), packets(old))
    made = new.read_bytes()
    assert PLACE in old.read_bytes() and DEVICE in old.read_bytes()
    for word in (PLACE, DEVICE, b"2001", b"creation", b"location"):
        assert word not in made, word
    assert not re.search(rb"Lavf\d", made)
    told = json.loads(subprocess.run(
        ["ffprobe", "-loglevel", "error", "-show_format", "-show_streams", "-of", "json", new],
        check=True, capture_output=True, timeout=60 * SLOW).stdout)
    tags = {k.lower() for part in (told["format"], *told["streams"]) for k in part.get("tags", {})}
    assert tags <= {"major_brand", "minor_version", "compatible_brands", "encoder", "duration",
                    "language", "handler_name", "vendor_id"}, tags
    again = look(new)
    assert (again["width"], again["height"]) == size
    assert abs(again["duration"] - seen["duration"]) < 60


def turned(path, turns):
    """The camera was held so: the matrix of the first track (ISO/IEC 14496-12, 8.3.2)."""
    data = bytearray(path.read_bytes())
    at = data.index(b"tkhd") + 4 + 40
    a, b, c, d = [(1, 0, 0, 1), (0, 1, -1, 0), (-1, 0, 0, -1), (0, -1, 1, 0)][turns]
    struct.pack_into(">9i", data, at, a << 16, b << 16, 0, c << 16, d << 16, 0, 0, 0, 1 << 30)
    path.write_bytes(data)


@pytest.mark.parametrize("turns", range(4))
def test_it_is_upright(folder, turns):
    back = [None, Image.Transpose.ROTATE_90, Image.Transpose.ROTATE_180,
            Image.Transpose.ROTATE_270][turns]
    held = corners().transpose(back) if back is not None else corners()
    path, new = film(folder / "a.mp4", "-c:v", "libx264", picture=held), folder / "b.mp4"
    turned(path, turns)
    clean(path, new)
    for one in (path, new):
        seen = look(one)
        assert (seen["width"], seen["height"]) == (96, 64)
        is_upright(opened(seen["frame"]))


def test_pixels_that_are_not_square(folder):
    seen = look(film(folder / "a.mkv", "-c:v", "libx264", "-vf", "scale=48:64,setsar=2"))
    assert (seen["width"], seen["height"]) == (96, 64)
    is_upright(opened(seen["frame"]))


def test_a_film_that_begins_black(folder):
    path = folder / "a.mp4"
    ffmpeg("-f", "lavfi", "-i", "color=black:s=96x64:r=10:d=4", "-f", "lavfi", "-i",
           "testsrc=s=96x64:r=10:d=6", "-filter_complex", "concat", "-g", 5, path)
    assert max(opened(look(path)["frame"]).convert("L").getextrema()) > 150


def test_large_ones_get_a_small_poster(folder):
    path = folder / "a.mp4"
    ffmpeg("-f", "lavfi", "-i", "testsrc2=s=3840x2160:r=5:d=1", "-c:v", "libx264", "-preset",
           "ultrafast", path)
    seen = look(path)
    assert (seen["width"], seen["height"]) == (3840, 2160)
    assert opened(seen["frame"]).size == (640, 360)


def test_what_else_is_in_the_file_stays_behind(folder):
    """Covers, chapters, attached files, tracks of sensors; languages go along."""
    path, new, cover = folder / "a.mkv", folder / "b.mkv", folder / "cover.jpg"
    cover.write_bytes(encoded(corners(), "JPEG", comment=PLACE))
    chapters = folder / "chapters"
    chapters.write_bytes(b";FFMETADATA1\n[CHAPTER]\nTIMEBASE=1/1\nSTART=0\nEND=1\ntitle=" + PLACE)
    ffmpeg("-i", film(folder / "film.mp4", "-c:v", "libx264"), *SOUND, "-i", chapters, "-map", 0,
           "-map", 1, "-map_metadata", 2, "-map_chapters", 2, "-metadata:s:a:0", "language=swe",
           "-attach", cover, "-metadata:s:t", "mimetype=image/jpeg", path)
    assert path.read_bytes().count(PLACE) >= 2
    clean(path, new)
    made = new.read_bytes()
    assert PLACE not in made and b"swe" in made
    same_film(packets(new), packets(path))


def test_a_short_one_stays_short(folder):
    """ffmpeg believes that the last sound of this one lasts for six days."""
    path, new = folder / "a.ogv", folder / "b.mkv"
    ffmpeg("-f", "lavfi", "-i", "testsrc2=s=96x64:d=0.2:r=10", "-f", "lavfi", "-i",
           "sine=d=0.2:sample_rate=8000", "-c:v", "libtheora", "-c:a", "libvorbis", path)
    clean(path, new)
    assert 200 <= look(new)["duration"] < 400


def test_the_clock_of_a_camera_stays_behind(folder):
    """A track of its own, as those of places and sensors are."""
    path, new = folder / "a.mov", folder / "b.mov"
    ffmpeg("-i", film(folder / "film.mp4", "-c:v", "libx264"), "-c", "copy", "-timecode",
           "21:14:07:00", path)
    assert b"tmcd" in path.read_bytes()
    clean(path, new)
    assert b"tmcd" not in new.read_bytes()
    same_film(packets(new), [p for p in packets(path) if p[0] == 0])


# ---- bad ones --------------------------------------------------------------------------

def test_what_is_none(folder):
    path, new = folder / "a.mp4", folder / "b.mp4"
    for data, words in ((b"", "not a clip"), (encoded(corners(), "PNG"), "not a clip"),
                        (b"#EXTM3U\n#EXTINF:1,\nfile:///etc/passwd\n" * 9, "not a clip"),
                        (b"ffconcat version 1.0\nfile /etc/passwd\n" * 9, "not a clip")):
        path.write_bytes(data)
        assert words in look(path, want=REFUSED) and words in clean(path, new, want=REFUSED)
    sound = folder / "a.mka"
    ffmpeg(*SOUND, sound)
    assert "no film" in look(sound, want=REFUSED)


def test_cuts(folder):
    """The index of an mp4 is at its end; or in front, and then what it names is missing."""
    path, new = folder / "a.mp4", folder / "b.mp4"
    for flags in ((), ("-movflags", "+faststart")):
        data = film(folder / "whole.mp4", *KINDS["h264.mp4"], *flags).read_bytes()
        for part in (0.1, 0.5, 0.95):
            path.write_bytes(data[:int(len(data) * part)])
            clean(path, new, want=BROKEN)


def test_no_frames(folder):
    path = folder / "a.mp4"
    ffmpeg("-f", "lavfi", "-i", "testsrc=d=0.2", "-c:v", "libx264", "-frames:v", 0,
           "-movflags", "empty_moov", path)
    with path.open("rb") as file:
        done = subprocess.run([PROGRAM], stdin=file, capture_output=True, timeout=60)
    assert done.returncode in (0, BROKEN), done
    assert done.returncode or json.loads(done.stdout)["length"] == 0


def test_one_that_lies_about_its_size(folder):
    """65,535 pixels each way, by a picture's header in the file of a small one."""
    path = film(folder / "a.mov", "-c:v", "mjpeg", seconds=0.5)
    size = struct.pack(">HH", 64, 96)
    data = path.read_bytes()
    assert data.count(b"\x08" + size) >= 5
    path.write_bytes(data.replace(b"\x08" + size, b"\x08\xff\xff\xff\xff"))
    before = resource.getrusage(resource.RUSAGE_CHILDREN).ru_utime
    assert look(path)["length"] == 0
    assert resource.getrusage(resource.RUSAGE_CHILDREN).ru_utime - before < 3 * SLOW


@pytest.mark.parametrize("args, want", [((), 0), (("--clean",), TOO_LARGE)])
def test_one_without_an_end(folder, args, want):
    path = folder / "a.mkv"
    ffmpeg("-f", "lavfi", "-i", "testsrc2=s=640x480:d=1", "-c:v", "mjpeg", "-q:v", "1", path)
    with subprocess.Popen(["ffmpeg", "-loglevel", "quiet", "-nostdin", "-stream_loop", "-1", "-i",
                           path, "-c", "copy", "-f", "matroska", "-"],
                          stdout=subprocess.PIPE) as endless:
        with (folder / "new").open("w+b") as out:
            said = run(endless.stdout, *args, want=want, out=out)
        endless.kill()
    if want:
        assert "no room for the new file: File too large" in said
        return
    line, _, frame = (folder / "new").read_bytes().partition(b"\n")
    assert json.loads(line)["duration"] <= 1000 and opened(frame).size == (640, 480)


def test_damage_is_never_more_than_a_refusal(folder):
    """Bytes turned at random, most of them where the structure is."""
    dice, new = random.Random(11), folder / "new"
    for name in ("h264.mp4", "vp9.webm", "theora.ogv"):
        data = film(folder / name, *KINDS[name]).read_bytes()
        for _ in range(3 if CHECKED else 8):
            bad = bytearray(data)
            for _ in range(dice.choice([1, 5, 50])):
                at = dice.choice([dice.randrange(min(4096, len(bad))), dice.randrange(len(bad)),
                                  len(bad) - 1 - dice.randrange(2048)])
                bad[at] = dice.randrange(256)
            (folder / "bad").write_bytes(bad)
            for args in ((), ("--clean",)):
                with (folder / "bad").open("rb") as file, new.open("w+b") as out:
                    done = subprocess.run([PROGRAM, *args], stdin=file, stdout=out,
                                          stderr=subprocess.PIPE, timeout=60 * SLOW)
                assert done.returncode in (0, BROKEN, REFUSED, TOO_LARGE), done


def test_it_is_locked_before_it_reads():
    with subprocess.Popen([PROGRAM, "--require-sandbox"], stdin=subprocess.PIPE,
                          stdout=subprocess.PIPE, stderr=subprocess.PIPE) as waits:
        def status():
            with open(f"/proc/{waits.pid}/status") as file:
                return dict(line.rstrip("\n").split(":\t", 1) for line in file)
        until(lambda: status()["Seccomp"] == "2", "a filter")
        assert status()["NoNewPrivs"] == "1" and status()["Threads"] == "1"
        if os.geteuid() == 0:
            assert sorted(os.listdir(f"/proc/{waits.pid}/fd")) == ["0", "1", "2"]
        assert waits.communicate(b"")[1].startswith(b"quipu-video: not a clip")


# ---- between people ----------------------------------------------------------------------

@pytest.fixture
def two(node, folder):
    return People(node, folder / "people")


def test_a_clip_comes_with_its_poster(two, folder):
    path = film(folder / "trip.mp4", *KINDS["h264.mp4"])
    assert not two.run("alice", "--file", path, "send", "bob").stderr.count("thumbnail")
    two.run("alice", "--original", "--file", path, "send", "bob")
    (folder / "MOV_0001").write_bytes(path.read_bytes())    # its name does not say what it is
    two.run("alice", "--file", folder / "MOV_0001", "send", "bob")
    clip, original, unnamed = [f for m in two.json("bob", "--sync", "follow")
                               for f in m.get("files", [])]
    assert (clip["type"], clip["width"], clip["height"]) == ("video/mp4", 96, 64)
    assert 1900 <= clip["duration"] <= 2200 and len(clip["blurhash"]) == 28
    is_upright(opened(base64.urlsafe_b64decode(clip["thumbnail"] + "==")))
    assert "thumbnail" not in original
    there = folder / "there"
    there.mkdir()
    two.run("bob", "--output", there, "get", 1, 2, 3)
    assert (there / "MOV_0001").read_bytes() == (there / "trip.mp4").read_bytes()
    assert (unnamed["type"], unnamed["thumbnail"]) == (clip["type"], clip["thumbnail"])
    same_film(packets(there / "trip.mp4"), packets(path))
    assert PLACE not in (there / "trip.mp4").read_bytes()
    assert (there / "trip (2).mp4").read_bytes() == path.read_bytes()
    assert os.listdir(two.home / "alice" / "sending") == []


def test_what_cannot_be_cleaned_is_not_sent(two, folder):
    whole = film(folder / "whole.mp4", *KINDS["h264.mp4"]).read_bytes()
    (folder / "cut.mp4").write_bytes(whole[:len(whole) // 2])
    done = two.run("alice", "--file", folder / "cut.mp4", "send", "bob", want=1)
    assert "cut.mp4: broken" in done.stderr and "--original to send it" in done.stderr
    two.run("alice", "--original", "--file", folder / "cut.mp4", "send", "bob")
    assert len(two.json("bob", "--sync", "get")) == 1
    # One that no decoder knows is clean all the same.
    path = folder / "old.mov"
    ffmpeg("-f", "lavfi", "-i", "testsrc=d=1", "-c:v", "qtrle", path)
    done = two.run("alice", "--file", path, "send", "bob")
    assert "old.mov will be sent without a thumbnail" in done.stderr
