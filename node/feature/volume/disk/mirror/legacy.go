package mirror

// This file reads the records of earlier formats.

// format2Magic is the tableMagic of format 2, whose table has the same layout.
const format2Magic = 0x01_6b6e756863_6970
