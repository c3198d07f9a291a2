"""Three hundred real pictures of Debian packages through POST /v1/pictures, and what is
shown then, decoded by Pillow: the same picture, upright, and nothing but a picture."""

import base64
import collections
import io
import json
import random
import struct
import subprocess
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest
from PIL import Image, ImageChops, ImageStat

from lib.checked import BUILD, CHECKED, SLOW
from lib.tus import call
from test_image import PLACE, exif

pytestmark = pytest.mark.skipif(not (BUILD / "quipu-image").exists(), reason="needs libvips")
# tools/dev/packages has them; none of their files is in this tree.
PACKAGES = ["xplanet-images", "python-matplotlib-data", "adwaita-icon-theme"]
MANY = 100 if CHECKED else 340
EACH = 10               # pictures of one account: more at once are refused (429)
EDGE, SMALL_EDGE = 1024, 160


def real_pictures(n, dice):
    """As many of each kind as there are, up to n in all."""
    kinds = collections.defaultdict(list)
    for package in PACKAGES:
        listed = subprocess.run(["dpkg", "-L", package], capture_output=True, text=True)
        for path in map(Path, listed.stdout.splitlines()):
            if path.suffix in (".png", ".jpg", ".svg", ".pdf") and path.is_file() and \
                    not path.is_symlink() and path.stat().st_size < 4 << 20:
                kinds[path.suffix].append(path)
    chosen = kinds[".jpg"] + dice.sample(kinds[".svg"], min(12, len(kinds[".svg"]))) + \
        kinds[".pdf"][:8]
    return chosen + dice.sample(kinds[".png"], min(n - len(chosen), len(kinds[".png"])))


def white(image, size=None):
    """As it looks on a page."""
    image = image.convert("RGBA")
    if size:
        image = image.resize(size, Image.Resampling.BOX)
    page = Image.new("RGBA", image.size, "white")
    return Image.alpha_composite(page, image).convert("RGB")


def apart(a, b):
    """The mean difference of two pictures, each seen as 12 by 12 points: 0 to 255."""
    return sum(ImageStat.Stat(ImageChops.difference(white(a, (12, 12)),
                                                    white(b, (12, 12)))).mean) / 3


def heif(image, kind, folder, name):
    image.save(folder / f"{name}.png")
    subprocess.run(["heif-enc", *(["-A"] if kind == "avif" else []), "-q", "80", "-o",
                    folder / f"{name}.{kind}", folder / f"{name}.png"], check=True,
                   capture_output=True, timeout=60 * SLOW)
    return (folder / f"{name}.{kind}").read_bytes()


def as_sent(path, i, folder):
    """(type, bytes, the picture that people should see).  Formats that no package has are
    made of its pictures; every third jpeg lies on its side, as phones write them."""
    data = path.read_bytes()
    if path.suffix in (".svg", ".pdf"):
        return {".svg": "image/svg+xml", ".pdf": "image/pdf"}[path.suffix], data, None
    image = Image.open(io.BytesIO(data))
    image.load()
    kind = ["png", "png", "jpeg", "webp", "gif", "tiff", "jpeg", "bmp" if i % 24 == 7 else "png",
            "avif", "heic"][i % 10]
    if path.suffix == ".jpg":
        kind = "jpeg"
    elif kind == "png":
        return "image/png", data, image
    seen = white(image)
    if min(seen.size) < 64:     # of icons, coders that halve colours leave too little
        seen = seen.resize((4 * seen.width, 4 * seen.height), Image.Resampling.NEAREST)
    if kind in ("avif", "heic"):
        # Its encoder wants an even number of pixels.
        seen = seen.crop((0, 0, max(seen.width & ~1, 16), max(seen.height & ~1, 16)))
        return f"image/{kind}", heif(seen, kind, folder, f"{i}"), seen
    out, more = io.BytesIO(), {}
    turned = kind == "jpeg" and i % 3 == 0
    if kind in ("jpeg", "webp", "tiff"):
        more["exif"] = exif(6 if turned else 1).tobytes()
    stored = seen.transpose(Image.Transpose.ROTATE_90) if turned else seen
    stored.save(out, kind, **more)
    return f"image/{kind}", out.getvalue(), None if kind == "bmp" else seen


def chunks(webp):
    """The names of its parts (RFC 9649, 2.3)."""
    at, names = 12, []
    while at + 8 <= len(webp):
        names.append(webp[at:at + 4])
        at += 8 + (struct.unpack_from("<I", webp, at + 4)[0] + 1 & ~1)
    assert at == len(webp)
    return set(names)


def judge(data, seen, edge):
    """It is the same picture, no larger than `edge`, and nothing besides."""
    image = Image.open(io.BytesIO(data))
    image.load()
    assert image.format == "WEBP" and getattr(image, "n_frames", 1) == 1
    assert chunks(data) <= {b"VP8 ", b"VP8L", b"VP8X", b"ALPH"}
    assert PLACE not in data and not {"exif", "xmp", "icc_profile"} & set(image.info)
    scale = min(1, edge / max(seen.size))
    for now, before in zip(image.size, seen.size):
        assert abs(now - max(1, before * scale)) <= 1, (image.size, seen.size)
    return apart(image, seen)


def test_real_pictures_for_everybody(node, folder):
    dice = random.Random(5)
    paths = real_pictures(MANY, dice)
    if len(paths) < MANY:
        pytest.skip(f"too few pictures in {', '.join(PACKAGES)}")
    dice.shuffle(paths)
    tokens = []
    for _ in range(0, MANY, EACH):
        account, (device,) = node.account()
        tokens.append(node.token(account, device))
    worst = 0

    def one(i):
        nonlocal worst
        kind, data, seen = as_sent(paths[i], i, folder)
        answer = call(node.address, "POST", "/v1/pictures", tokens[i // EACH], data,
                      Content_Type=kind)
        if seen is None:
            assert (answer.status, answer.problem) == (422, "picture"), (paths[i], answer)
            return kind, "refused"
        assert answer.status == 201, (paths[i], kind, answer)
        made = json.loads(answer.content)
        shown = call(node.address, "GET", answer.fields["Location"]).content
        small = base64.urlsafe_b64decode(made["thumbnail"] + "==")
        assert len(small) <= 4096
        difference = judge(shown, seen, EDGE)
        small_edge = max(Image.open(io.BytesIO(small)).size)
        assert small_edge == min(SMALL_EDGE, max(seen.size)) or len(small) > 1500
        difference = max(difference, judge(small, seen, small_edge))
        assert difference < 12, (paths[i], kind, difference)
        worst = max(worst, difference)
        return kind, "shown"

    with ThreadPoolExecutor(2) as pool:
        counts = collections.Counter(pool.map(one, range(MANY)))
    print(f"{MANY} pictures, at most {worst:.1f} of 255 apart:",
          ", ".join(f"{kind} {what} {n}" for (kind, what), n in sorted(counts.items())))
    shown = {kind for kind, what in counts if what == "shown"}
    assert shown == {f"image/{k}" for k in ("png", "jpeg", "webp", "gif", "tiff", "avif", "heic")}
    assert {kind for kind, what in counts if what == "refused"} >= {"image/svg+xml", "image/pdf"}
