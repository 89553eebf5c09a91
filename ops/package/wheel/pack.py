"""Packs a folder as a wheel. Unlike `wheel pack`, it can leave out the compression."""

import argparse
from zipfile import ZIP_DEFLATED, ZIP_STORED

from wheel.wheelfile import WheelFile  # type: ignore[import-untyped]

parser = argparse.ArgumentParser(description=__doc__)
parser.add_argument("folder")
parser.add_argument("wheel")
parser.add_argument("--fast", action="store_true", help="store the files uncompressed")
arguments = parser.parse_args()

compression = ZIP_STORED if arguments.fast else ZIP_DEFLATED
with WheelFile(arguments.wheel, "w", compression=compression) as archive:
    archive.write_files(arguments.folder)
