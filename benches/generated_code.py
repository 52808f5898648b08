"""Prints the machine code of each crate of pannier. Arguments: the libraries (.rlib) of one build without optimisation.

Such a build instantiates generic code and the body of an `async fn` once, in the lowest crate that uses it. An optimised build does so in
every crate that uses it. The second column estimates that: it adds the instances that a crate reaches in the crates below it.
"""

import re
import struct
import sys
from collections import Counter
from collections.abc import Iterator
from dataclasses import dataclass, field
from pathlib import Path

ARCHIVE_MAGIC = b"!<arch>\n"
MEMBER_HEADER = 60
SECTION_HEADER = struct.Struct("<IIQQQQIIQQ")
SYMBOL = struct.Struct("<IBBHQQ")
RELOCATION = struct.Struct("<8xII8x")
SYMBOL_TABLE, RELOCATIONS = 2, 4
EXECUTABLE = 4
FUNCTION = 2
LOCAL = 0

# The end of a mangled name, in which the instances of a generic function differ.
HASH_LENGTH = len("17h0123456789abcdefE")
FIRST_CRATE = re.compile(rb"_ZN\d+(?:_\$LT\$)?([a-z_0-9]+?)(?=\d|\.\.)")
ALWAYS_GENERIC = re.compile(rb"closure|serde_core\.\.")


@dataclass(eq=False, slots=True)
class Section:
    """A function, or data such as a vtable. A name among the references is a symbol of another object file."""

    code_size: int
    name: bytes = b""
    is_instance: bool = True
    references: list["Section | bytes"] = field(default_factory=list)


def object_files(library: Path) -> Iterator[bytes]:
    with library.open("rb") as archive:
        archive.seek(len(ARCHIVE_MAGIC))
        while header := archive.read(MEMBER_HEADER):
            size = int(header[48:58])
            member = archive.read(size + size % 2)
            if member.startswith(b"\x7fELF"):
                yield member


def read_sections(elf: bytes, exported: dict[bytes, Section]) -> list[Section]:
    """Returns the sections of an object file, and adds its global symbols to `exported`."""
    (start,) = struct.unpack_from("<Q", elf, 0x28)
    (count,) = struct.unpack_from("<H", elf, 0x3C)
    if count == 0:
        sys.exit("an object file has too many sections: build with CARGO_INCREMENTAL=1, which makes smaller ones")
    headers = list(SECTION_HEADER.iter_unpack(elf[start : start + count * SECTION_HEADER.size]))
    sections = [Section(size if flags & EXECUTABLE else 0) for _, _, flags, _, _, size, *_ in headers]
    symbols: list[Section | bytes] = []
    for _, kind, _, _, offset, size, link, *_ in headers:
        if kind != SYMBOL_TABLE:
            continue
        names = headers[link][4]
        for name_offset, info, _, index, _, _ in SYMBOL.iter_unpack(elf[offset : offset + size]):
            name = elf[names + name_offset : elf.index(0, names + name_offset)]
            if not 0 < index < count:
                symbols.append(name)
                continue
            symbols.append(sections[index])
            if info & 15 == FUNCTION:
                sections[index].name = name
                if info >> 4 != LOCAL:
                    exported[name] = sections[index]
    for _, kind, _, _, offset, size, _, target, *_ in headers:
        if kind == RELOCATIONS:
            used = {symbol for _, symbol in RELOCATION.iter_unpack(elf[offset : offset + size])}
            sections[target].references = [symbols[symbol] for symbol in used]
    return sections


def read_functions(crate: str, library: Path, exported: dict[bytes, Section]) -> list[Section]:
    """Symbols do not tell what is generic. A function counts as plain if it is the crate's own, and the only one with its name."""
    functions = [section for elf in object_files(library) for section in read_sections(elf, exported) if section.code_size]
    instances = Counter(function.name[:-HASH_LENGTH] for function in functions)
    for function in functions:
        owner = FIRST_CRATE.match(function.name)
        is_own = owner is not None and owner[1] == crate.encode()
        function.is_instance = not is_own or instances[function.name[:-HASH_LENGTH]] > 1 or bool(ALWAYS_GENERIC.search(function.name))
    return functions


def size_without_sharing(functions: list[Section], exported: dict[bytes, Section]) -> int:
    reached = set(functions)
    pending = list(functions)
    while pending:
        for reference in pending.pop().references:
            section = exported.get(reference) if isinstance(reference, bytes) else reference
            if section is not None and section.is_instance and section not in reached:
                reached.add(section)
                pending.append(section)
    return sum(section.code_size for section in reached)


def main() -> None:
    libraries = {path.stem.removeprefix("lib").split("-")[0]: path for path in map(Path, sys.argv[1:])}
    exported: dict[bytes, Section] = {}
    crates = {crate: read_functions(crate, library, exported) for crate, library in libraries.items()}
    rows = [
        (size_without_sharing(functions, exported), sum(function.code_size for function in functions), crate)
        for crate, functions in crates.items()
    ]
    rows.sort(reverse=True)
    rows.append((sum(row[0] for row in rows), sum(row[1] for row in rows), "in all"))
    print(f"{'code in MB':<20} {'generated':>10} {'without sharing':>16}")
    for unshared, generated, crate in rows:
        print(f"{crate.removeprefix('pannier_'):<20} {generated / 1e6:>10.2f} {unshared / 1e6:>16.2f}")


if __name__ == "__main__":
    main()
