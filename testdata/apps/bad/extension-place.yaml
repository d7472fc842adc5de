x-piccolo: {pin: roof}
services:
  web:
    image: a
    x-piccolo: 7
