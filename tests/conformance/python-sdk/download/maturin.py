"""Replaces the SDK's build backend while pip downloads the source package.

pip asks the backend for the metadata of each download. The real one would resolve the SDK's Rust dependencies for that.
"""

import shutil
from pathlib import Path


def prepare_metadata_for_build_wheel(metadata_directory: str, config_settings: object = None) -> str:
    """Returns the metadata that the package contains."""
    folder = Path(metadata_directory, "restate_sdk.dist-info")
    folder.mkdir()
    shutil.copy("PKG-INFO", folder / "METADATA")
    return folder.name
